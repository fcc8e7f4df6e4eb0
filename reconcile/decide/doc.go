// Package decide compares the applied releases with the existing tasks, and plans the changes that make them match.
//
// A [plan.Plan] is data: steps for users and items for the Raft log. The leader proposes the items and decides again when
// the log advances or a wake time arrives. It keeps an [Index] between decisions, so that their cost depends on what changed.
//
// # Files
//
// Start with steps.go, which lists the steps for a stack and for a service, and marks those that a dry run skips or adds.
// Package rollout sets the pace of an update, and package schedule picks nodes.
//
//	decide.go                    the order of stacks and services, and the steps for a stack
//	service.go, service_rollout.go   the steps that select the target of a service, and those that roll it out
//	dryrun.go, whatif.go         what a dry run assumes and records, and the questions that it answers
//	run.go, index.go, due.go     the state of one decision, what is kept between them, and which stacks need one
//	gate.go, hook.go, dependency.go, order.go, hold.go, refresh.go   what an update waits for
//	slots.go, tasks.go, job.go   from tasks to a rollout, and from its moves back to tasks
//	place.go, home.go, subnet.go, ports.go     the node, data, addresses and host ports of a new task
//	machine.go                   a service stays with the machine whose files or devices it uses
//	nodeloss.go, evacuate.go, rebalance.go, spread.go, priority.go   why a task moves
//	handover_tasks.go            a removed service stops for its successor
//	handover_ports.go            a port moves while both services run
//	update_steps.go              which updates run canary or blue-green steps
//	rotate_stable.go             secrets that change during those steps reach the stable version
//	rollback_service.go          one service returns to its stable spec
//	rollback_stack.go            the whole stack returns to its stable release, and the causes of that
//	keep.go                      what has left Git serves until the rest of its commit is deployed
//	prune.go, volume.go          what has left Git is removed
//	sites.go                     new tasks and deployments wait for the answers of sites
//	outcome.go                   the result of a deployment
package decide
