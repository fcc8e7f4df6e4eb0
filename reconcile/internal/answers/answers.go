// Package answers checks whether clients get answers from a deployment. The checks return values, and change nothing
// but the copy of a task's report that a rollout sees.
//
//   - [RequireServing] keeps a new task from counting as ready until it listens where its predecessors did.
//   - [CheckPorts] checks that the published ports and routes of one service lead to a listening socket.
//   - [CheckRoutes] adds the errors that the proxies have seen. It works on the whole stack, because the service that
//     breaks a route is often not the one that has it.
//
// What clients get is an [Answer]. Which change caused a failure is a separate result, [Blame]. All waiting times are
// in timing.go.
package answers

import (
	"cmp"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Answer is what clients get. The zero value means that everything works.
type Answer struct {
	IsPending bool         // it is too early to say that it works
	Failure   state.Reason // it does not
}

// Findings is what the decisions about a stack's services contribute to the check of its routes.
type Findings struct {
	Ports     Answer
	HasRoutes bool
	IsPruning bool // this plan removes a service or scales it to zero, which another one may still call
}

// Add merges the findings of another service. The first failure stays.
func (f *Findings) Add(other Findings) {
	f.Ports.IsPending = f.Ports.IsPending || other.Ports.IsPending
	f.Ports.Failure = cmp.Or(f.Ports.Failure, other.Ports.Failure)
	f.HasRoutes = f.HasRoutes || other.HasRoutes
	f.IsPruning = f.IsPruning || other.IsPruning
}
