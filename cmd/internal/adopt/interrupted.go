package adopt

import (
	"context"
	"os"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file handles an adoption that was killed after it had started stacks. They run on, and take writes.

func isDeployed(s status.StackStatus) bool { return s.Outcome.Kind == state.Deployed }

// finishInterrupted records each killed adoption as finished if all its stacks were deployed. The caller holds the lock.
func (a *Adoption) finishInterrupted(ctx context.Context) error {
	unfinished, err := a.findJournals(unfinishedSuffix)
	for _, j := range unfinished {
		running, err := a.filterStacks(ctx, j.Stacks, func(s status.StackStatus) bool {
			return isDeployed(s) && s.Health != status.Suspended
		})
		if len(running) == len(j.Stacks) && !j.Returned && len(j.Restart) > 0 { // older journals lack the way back
			a.Logf("the interrupted adoption of %s has succeeded", strings.Join(j.Stacks, ", "))
			err = a.markFinished(j)
		}
		if err != nil {
			return err
		}
	}
	return err
}

func (a *Adoption) markFinished(j *journal) error {
	finished := a.journalPath(j, finishedSuffix)
	if err := os.RemoveAll(finished); err != nil {
		return err
	}
	return moveDurably(a.journalPath(j, unfinishedSuffix), finished)
}

// undoInterrupted copies the data of started stacks back. If Docker has run since, or the journal does not tell,
// Docker keeps its own data, and the user is asked first.
func (a *Adoption) undoInterrupted(ctx context.Context, j *journal, confirm func(string) error) error {
	writers, err := j.Stacks, error(nil)
	switch {
	case j.Returned:
		writers = nil
	case j.Started.IsZero():
		writers, err = a.filterStacks(ctx, j.Stacks, isDeployed)
	default:
		var restarted string
		if restarted, err = a.findRestarted(ctx, j); err == nil && restarted == "" {
			return a.returnStarted(ctx, j, func(back []transfer) error {
				if err := a.checkWayBack(ctx, j, back); err != nil {
					return err
				}
				return a.confirmReturn(j, back, confirm)
			})
		} else if err == nil {
			a.Logf("warning: container %s has run since the cutover, so its data is not replaced", restarted)
		}
	}
	if err == nil && len(writers) > 0 {
		err = confirm("Docker continues with its own data; what " + strings.Join(writers, ", ") +
			" wrote since the cutover is set aside in NAME.failed-TIME")
	}
	if err != nil {
		return err
	}
	return a.undo(context.WithoutCancel(ctx), j, a.mayRun(ctx, j))
}

// mayRun reports whether a stack may run or be about to, so that only the leader can stop it. That is not so if adopt has
// requested no start, and this node has seen none from an operator.
func (a *Adoption) mayRun(ctx context.Context, j *journal) bool {
	if !j.RecordsStart || !j.Started.IsZero() {
		return true
	}
	started, err := a.filterStacks(ctx, j.Stacks, func(s status.StackStatus) bool {
		return s.Health != status.Suspended || checkStopped(s) != nil
	})
	return err != nil || len(started) > 0
}
