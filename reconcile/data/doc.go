// Package data knows where the local data of services is, and what would lose it. It only answers questions; package
// reconcile turns the answers into plans.
//
// A copy key ("node/kind/name") names one node's copy in the volume table. A home key leaves out the node, and names
// the data whose copies are compared with each other.
//
//   - Homes: [Service.FindHome] finds the node that holds all data of a slot, or the reason why there is none.
//   - Groups: [Service.LinkedServices] lists the services that must run on one node.
//   - Copies: [RoleOf] and [AcceptedCopies] tell the copies of a split volume apart.
//   - Loss: [ServicesUsing] and [TasksUsing] guard deletions. [Locator.NewlyAbandoned] and [Locator.Pruned] find the
//     paths where a service would start empty.
//   - Exclusion: [ExclusionOf] finds the data that an old and a new task must not hold at the same time.
package data
