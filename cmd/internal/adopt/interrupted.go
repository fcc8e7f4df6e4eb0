package adopt

import (
	"cmp"
	"context"
	"os"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file handles an adoption that was killed after it had started stacks. They run on, and take writes.

// deployedStacks returns the stacks of a journal that have been Deployed, and reports whether all of them run.
func (a *Adoption) deployedStacks(ctx context.Context, j *journal) (deployed []string, isComplete bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	running := 0
	for _, stack := range j.Stacks {
		status, err := a.Client.Status(ctx, stack)
		if err != nil && api.KindOf(err) != api.NotFound {
			return nil, false, err
		}
		for _, s := range status.Stacks {
			if s.Outcome.Kind == state.Deployed {
				deployed = append(deployed, stack)
				if s.Health != reconcile.Suspended {
					running++
				}
			}
		}
	}
	return deployed, running == len(j.Stacks), nil
}

// finishInterrupted records each killed adoption as finished if all its stacks were deployed. The caller holds the lock.
func (a *Adoption) finishInterrupted(ctx context.Context) error {
	unfinished, err := a.findJournals(unfinishedSuffix)
	for _, j := range unfinished {
		_, isComplete, err := a.deployedStacks(ctx, j)
		if err == nil && isComplete && len(j.Restart) > 0 { // older journals lack what the way back needs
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
	return cmp.Or(os.RemoveAll(finished), moveDurably(a.journalPath(j, unfinishedSuffix), finished))
}

// undoInterrupted returns to Docker's own data. It asks first if that leaves the writes of a deployed stack behind.
func (a *Adoption) undoInterrupted(ctx context.Context, j *journal, confirm func(string) error) error {
	deployed, _, err := a.deployedStacks(ctx, j)
	if err == nil && len(deployed) > 0 {
		err = confirm("Docker continues with its data from before the cutover; what " + strings.Join(deployed, ", ") +
			" wrote since then is set aside in NAME.failed-TIME")
	}
	if err != nil {
		return err
	}
	return a.undo(context.WithoutCancel(ctx), j, true)
}
