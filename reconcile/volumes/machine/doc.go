// Package machine keeps a service with the machine whose files, devices or addresses it uses. It only answers
// questions; package reconcile turns the answers into plans.
//
//   - [UseOf] says what a service uses of its host.
//   - [Service.Pin] returns the node on which it has to stay.
//   - [Service.Choose] returns the nodes for a new task: at the first placement, in a failover, and after a changed
//     constraint.
//   - A [Looker] has what the nodes found on their disks, and collects what they have yet to be asked.
//
// Package data knows where recorded volumes are. Its answer comes first, and is an input of Choose.
package machine
