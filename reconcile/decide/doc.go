// Package decide plans the changes that make the cluster match Git.
//
// Everything is a pure function of a View and a time. There are no clocks, goroutines or logging. A [Plan] is data: steps
// for users and items for the Raft log. The leader proposes the items and decides again when the log advances or a wake
// time arrives. It keeps an [Index] between decisions, so that their cost depends on what changed.
//
// # Jobs
//
// This package has the code of [Decide], which compares the applied releases with the existing tasks. It reads the
// [state.View] of package state. The other jobs of the leader are packages below it:
//
//	accept     which stacks follow a revision, and the guards that hold it
//	forecast   dry runs for users; whatif.go connects them to Decide
//	status     sync status, health and reasons
//	operate    abort, retry, refresh, the removal of a node and the other commands of operators
//	nodes      node records from gossip, and the condition of a node
//	sites      when sites are requested, and what they answer; package discovery finds them
//	scaling, autoscale, builds, images, lease, gc   what the controllers of these features decide
//
// Each node decides with these:
//
//	converge            the next action for each of its tasks
//	endpoints, routes   which tasks get the traffic of a name, an address or a route
//
// All of them share rules with Decide through these packages:
//
//	plan         Plan, Step and the shared reasons
//	catalog      the reason IDs and their properties
//	deployment   outcomes, pins and holds
//	answers      what follows from the answers of ports and sites
//	jobs, migration   schedules, and data that a new image may have changed
//	machine      what a service uses of its host, and which nodes have that
//	data, volumes   where local data is, and who may use or delete it
//	team         what the stacks of a team may use
//	compat       what earlier releases have stored
//
// The packages in internal serve only reconcile:
//
//	change       what a revision changes: who leaves, and who takes over a name, port, route or data
//	ties         what a deployment waits for in other stacks, and which of their failures it shares
//	transition   the state machine of a service's rollout: the only writer of its step
//	dependency   waits for other services
//	probation, imagecheck   when a task counts as working despite a crash, or despite the health check of its image
//	retry, subnets   which rolled-back changes a commit tries again, and which networks it recreates
//	address, allowlist   virtual IPs, and the rules of network policies
//	lookup, graph, tally   stacks and releases that may be missing, chains of references, and counters
//
// # The files of Decide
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
