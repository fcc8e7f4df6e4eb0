// Package worker runs the tasks of one node: it turns assignments in the Raft log into containers, and containers into
// reports.
//
// [Worker.Run] is one loop that owns all of the node's state. It wakes when the log advances, when the runtime reports
// a container, when an action or a check finishes, or on a timer. Each pass gathers assignments, containers and
// per-task memory, calls converge.Next, updates DNS and published ports, and starts the resulting actions, one per
// task. No task waits for another task's registry, connections or shutdown; the runtime and the network limit their own
// concurrency. Reports that changed are proposed to the log in batches.
//
// This package defines the interfaces to the container runtime, the network, repository files and secrets, and [Config]
// supplies them. The labels of the containers are the node's own record, so a restarted agent adopts what runs.
package worker
