// Package answers checks whether clients get answers from a deployment. The checks return values, and change nothing
// but the copy of a task's report that a rollout sees.
//
//   - [RequireServing] keeps a new task from counting as ready until it listens where its predecessors did.
//   - [CheckPorts] checks that the published ports and routes of one service lead to a listening socket.
//   - [RequireAnswers] keeps a new task from counting as ready until it answers as well as its predecessors did.
//   - [CheckSites] adds the answers of sites. It works on the whole stack, because the service that breaks a site is
//     often not the one that has it.
//
// What clients get is an [Answer]. The waiting times are in timing.go, and in package sites.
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

// Add merges another answer. The first failure stays.
func (a *Answer) Add(other Answer) {
	a.IsPending = a.IsPending || other.IsPending
	a.Failure = cmp.Or(a.Failure, other.Failure)
}
