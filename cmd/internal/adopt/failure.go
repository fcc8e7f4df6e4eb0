package adopt

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file returns an unfinished adoption to Docker after its stacks were started. They have taken writes since.

// hasRunOnlyJobs reports whether a stack still waits for the jobs that precede all its other services. No client
// has written to its data, and a failed migration may have damaged it.
func hasRunOnlyJobs(s status.StackStatus) bool {
	hasJob := false
	for _, service := range s.Services {
		isJob := service.Schedule == nil && (service.Mode == manifest.ReplicatedJob || service.Mode == manifest.GlobalJob)
		if !isJob && slices.ContainsFunc(service.Tasks, mayHaveServed) {
			return false
		}
		hasJob = hasJob || (isJob && len(service.Tasks) > 0)
	}
	return hasJob && s.Outcome.Kind != state.Deployed && s.Health != status.Suspended
}

// mayHaveServed reports false only for a task that has never started, and that a dependency keeps from starting.
func mayHaveServed(t status.TaskStatus) bool {
	return t.Report.StartedUnix != 0 || t.Report.Attempt > 1 || !t.Report.Reason.Is(catalog.ClassDependency)
}

// awaitFirstReports gives tasks that are still being created a moment to start, or to report what they wait for.
func (a *Adoption) awaitFirstReports(ctx context.Context, stacks []string) {
	const limit = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	early := []state.Phase{state.PhasePending, state.PhasePulling, state.PhaseCreated}
	for _, stack := range stacks { // after the limit, such a task counts as started
		_ = await.Stack(ctx, a.Client, stack, func(s status.StackStatus) (string, error) {
			for _, service := range s.Services {
				for _, t := range service.Tasks {
					if slices.Contains(early, t.Report.Phase) && t.Report.Reason.ID == "" {
						return t.ID, nil
					}
				}
			}
			return "", nil
		})
	}
}

// filterStacks returns the stacks whose status meets a condition.
func (a *Adoption) filterStacks(
	ctx context.Context, stacks []string, keep func(status.StackStatus) bool,
) (kept []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	for _, stack := range stacks {
		status, err := a.Client.Status(ctx, stack)
		if err != nil && api.KindOf(err) != api.NotFound {
			return nil, err
		}
		if slices.ContainsFunc(status.Stacks, keep) {
			kept = append(kept, stack)
		}
	}
	return kept, nil
}

// wayBack reverses the copies, apart from those that only the idle stacks use.
func (j *journal) wayBack(idle []string) (back []transfer) {
	for _, t := range j.Copies {
		users := slices.DeleteFunc(slices.Clone(j.Stacks), func(stack string) bool {
			s := j.Shapes[stack]
			return !slices.ContainsFunc(slices.Concat(s.Paths, s.Copies), func(name string) bool {
				return data.IsWithin(name, t.To) || data.IsWithin(t.To, name)
			})
		})
		if len(users) == 0 || slices.ContainsFunc(users, func(stack string) bool { return !slices.Contains(idle, stack) }) {
			back = append(back, transfer{From: t.To, To: t.From})
		}
	}
	return back
}

// findRestarted returns a container that Docker has run since the stacks were started, or "".
func (a *Adoption) findRestarted(ctx context.Context, j *journal) (string, error) {
	containers, err := inspect[container](ctx, a.docker, "container", state.Keys(j.Restart)...)
	if err != nil {
		return "", fmt.Errorf("%w; returning to Docker needs its old containers", err)
	}
	for _, c := range containers {
		if c.State.Running || c.State.StartedAt.After(j.Started) {
			return c.name(), nil
		}
	}
	return "", nil
}

// returnAfterFailure leaves the stacks running if their data cannot return.
func (a *Adoption) returnAfterFailure(ctx context.Context, j *journal) error {
	if name, err := a.findRestarted(ctx, j); err != nil {
		return err
	} else if name != "" {
		return fmt.Errorf("container %s was started beside its stack, so both may have new data", name)
	}
	return a.returnStarted(ctx, j, func([]transfer) error { return nil })
}

// returnStarted calls approve if there may be data to copy back.
func (a *Adoption) returnStarted(ctx context.Context, j *journal, approve func(back []transfer) error) error {
	a.Timeout = max(a.Timeout, minUndoTimeout)
	a.awaitFirstReports(ctx, j.Stacks)
	idle, err := a.filterStacks(ctx, j.Stacks, hasRunOnlyJobs)
	if err != nil {
		return err
	}
	if back := j.wayBack(idle); len(idle) < len(j.Stacks) || len(back) > 0 {
		if err := errors.Join(checkReplaceable(back), checkSpace(back)); err != nil {
			return err
		}
		if err := approve(back); err != nil {
			return err
		}
	}
	// A job may have finished meanwhile, so look again and stop the stack right away.
	ctx = context.WithoutCancel(ctx)
	var stillIdle []string
	for _, stack := range idle {
		found, err := a.filterStacks(ctx, []string{stack}, hasRunOnlyJobs)
		holdErr := a.hold(ctx, found, state.NotAdopted)
		if err := errors.Join(err, holdErr); err != nil {
			return err
		}
		stillIdle = append(stillIdle, found...)
	}
	if len(stillIdle) > 0 {
		a.Logf("%s ran only jobs; Docker continues with that data as it was before the cutover", strings.Join(stillIdle, ", "))
	}
	return a.returnData(ctx, j, unfinishedSuffix, stillIdle)
}

// checkReplaceable fails unless each copy can take the place of its destination.
func checkReplaceable(back []transfer) error {
	for _, t := range back {
		if _, err := os.Lstat(t.From); err != nil {
			return fmt.Errorf("the stack's data is missing: %w", err)
		}
		if _, err := os.Lstat(t.To); err == nil && !isSameDevice(t.To, filepath.Dir(t.To)) {
			return fmt.Errorf("%s is a mount point, which cannot be replaced; unmount it first", t.To)
		}
	}
	return nil
}
