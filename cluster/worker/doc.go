// Package worker runs the tasks of one node: it turns assignments in the Raft log into containers, and containers into
// reports.
//
// [Worker.Run] is one loop that owns all of the node's state. It wakes when the log advances, when the runtime reports
// a container, when an action or a check finishes, or on a timer. Each pass gathers assignments, containers and
// per-task memory, calls converge.Next, updates DNS and published ports, and starts the resulting actions, one per
// task. No task waits for another task's registry, connections or shutdown; the runtime and the network limit their own
// concurrency. Reports that changed are proposed to the log in batches.
//
// The internal packages reach and taskrun update the network and perform the actions, and runtime has the interfaces of
// a container runtime. [Config] supplies the adapters. The labels of the containers are the node's own record, so a
// restarted agent adopts what runs.
package worker
