package adopt

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// recoveryTime is how long a stalled stack may keep retrying. Many programs crash until their
// database is up.
const recoveryTime = time.Minute

func (a *Adoption) cutOver(ctx context.Context, j *journal) error {
	err := a.stopAndCopy(ctx, j)
	if err == nil {
		err = a.confirmLeader(ctx, j)
	}
	if err == nil {
		a.disableRestarts(ctx, j)
		j.Started = time.Now()
		err = a.writeJournal(j, unfinishedSuffix)
	}
	mayRun := err == nil
	if mayRun {
		err = a.start(ctx)
	}
	ctx = context.WithoutCancel(ctx)
	if err == nil {
		return a.markFinished(j)
	}
	a.Logf("adoption failed; returning to Docker")
	var undoErr error
	if mayRun {
		undoErr = a.returnAfterFailure(ctx, j)
	} else {
		undoErr = a.undo(ctx, j, false)
	}
	if undoErr != nil {
		return fmt.Errorf("%w\nReturning to Docker also failed: %w\nFix that and run `gitopsctl adopt %s --undo`",
			err, undoErr, j.Stacks[0])
	}
	return fmt.Errorf("%w\nDocker's %s running again", err, a.wording("project is", "projects are"))
}

// stopProjects stops the projects at the same time, each in reverse dependency order.
func (a *Adoption) stopProjects(ctx context.Context) error {
	var group errgroup.Group
	for _, m := range a.moves {
		a.Logf("stopping %s", strings.Join(m.preview.Containers, ", "))
		group.Go(func() error {
			for _, c := range slices.Backward(m.project.containers) {
				// Docker completes a canceled stop, which would then race with the undo.
				err := a.docker.run(context.WithoutCancel(ctx), changeTimeout, nil, "stop", c.ID)
				if err := cmp.Or(err, context.Cause(ctx)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return group.Wait()
}

func (a *Adoption) holdForCutover(ctx context.Context, j *journal, stacks []string) error {
	return a.hold(ctx, stacks, "moving from Docker; if adopt was killed, run `gitopsctl adopt "+j.Stacks[0]+" --undo`")
}

// confirmLeader repeats a hold to see whether the leader still responds. A start that gets no response may have been
// accepted, so Docker can return without a leader only until the first one is requested.
func (a *Adoption) confirmLeader(ctx context.Context, j *journal) error {
	if err := a.holdForCutover(ctx, j, j.Stacks[:1]); err != nil {
		return fmt.Errorf("%w\nIf a container provides this machine's link to the servers, run that VPN on the host", err)
	}
	return nil
}

func (a *Adoption) stopAndCopy(ctx context.Context, j *journal) error {
	if err := a.holdForCutover(ctx, j, j.Stacks); err != nil {
		return err
	}
	if err := a.stopProjects(ctx); err != nil {
		return err
	}
	for _, t := range j.Copies {
		a.Logf("copying %s to %s", t.From, t.To)
		if err := copyTree(ctx, t.From, t.partial()); err != nil {
			return err
		}
	}
	if err := a.docker.checkStopped(ctx, j.Projects); err != nil {
		return err
	}
	if err := a.setStaleDataAside(j); err != nil {
		return err
	}
	for _, t := range j.Copies {
		if err := moveDurably(t.partial(), t.To); err != nil {
			return err
		}
	}
	for _, n := range j.Networks {
		a.Logf("removing Docker's network %s", n.Name)
		if err := a.docker.run(context.WithoutCancel(ctx), queryTimeout, nil, "network", "rm", "--", n.Name); err != nil {
			return err
		}
	}
	for _, m := range a.moves {
		if err := m.plan.markOwnVolumes(); err != nil {
			return err
		}
		if err := m.plan.saveAttributes(); err != nil {
			return err
		}
		if err := a.carryIgnored(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

// setStaleDataAside makes room for Docker's data in the stacks that were ejected.
func (a *Adoption) setStaleDataAside(j *journal) error {
	for _, m := range a.moves {
		if !m.layout.IsEjected {
			continue
		}
		for _, t := range m.plan.copies {
			if err := a.setAside(t.To, "ejected", "the stack's stale copy"); err != nil {
				return err
			}
		}
		if err := a.discardWrittenFiles(j, m.stack, "ejected"); err != nil {
			return err
		}
	}
	return nil
}

// markOwnVolumes lets `gitopsctl volume rm` delete the copies of named volumes.
func (p *plan) markOwnVolumes() error {
	for _, v := range p.volumes {
		dir := volume.Dir(p.layout.DataRoot, "", v)
		isCopy := slices.ContainsFunc(p.copies, func(t transfer) bool { return t.To == dir })
		if v.Kind == manifest.MountVolume && v.Own && isCopy {
			if err := volume.MarkMade(p.layout.DataRoot, v.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

func (a *Adoption) start(ctx context.Context) error {
	if slices.ContainsFunc(a.moves, func(m *move) bool { return len(m.plan.hostnames) > 0 }) {
		a.Logf("each container with data keeps its host name, unless its file sets one")
	}
	for _, m := range a.moves {
		a.Logf("starting stack %s", m.stack)
		data := api.AdoptedData{Volumes: m.plan.volumes, Hostnames: m.plan.hostnames}
		op := api.Adopt.With(api.Operation{Stack: m.stack, Node: a.node}, data)
		if err := a.operate(context.WithoutCancel(ctx), op); err != nil { // an undo must not overtake it
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	for _, m := range a.moves {
		group.Go(func() error { return a.awaitDeployed(ctx, m.stack) })
	}
	return group.Wait()
}

func (a *Adoption) awaitDeployed(ctx context.Context, stack string) error {
	progressed := time.Now()
	return await.Verdict(ctx, a.Client, stack, func(s status.StackStatus, verdict api.Verdict) (string, error) {
		isDone, warning := startResult(verdict)
		if warning != "" {
			a.Logf("warning: %s", warning)
		}
		switch {
		case isDone:
			return "", nil
		case verdict.Applied == "" && !slices.ContainsFunc(s.Services, hasCrashLoop):
			progressed = time.Now()
			return explain(s), nil
		case time.Since(progressed) < recoveryTime && !slices.ContainsFunc(s.Services, hasFailedTask):
			return explain(s), nil
		}
		why := explain(s)
		if i := slices.IndexFunc(s.Services, hasCrashLoop); i >= 0 {
			why = s.Services[i].Name + ": " + s.Services[i].Reason.Message
		}
		return "", fmt.Errorf("stack %s failed to start: %s; see `gitopsctl logs %[1]s`", stack, why)
	})
}

// startResult reports whether a stack has taken over. One that is deployed but does not work stays, with a warning: it
// has taken writes, and its routes may have to wait until Docker's proxy is gone.
func startResult(v api.Verdict) (isDone bool, warning string) {
	switch {
	case v.Applied != api.EndDeployed:
		return false, ""
	case v.Failure != nil:
		return true, fmt.Sprintf("stack %s is deployed, but does not work: %s", v.Stack, v.Failure.Sentence())
	case v.IsHeld():
		return true, fmt.Sprintf("stack %s does not run its newest commit: %s", v.Stack, v.Reason.Message)
	}
	return true, ""
}

// hasCrashLoop also covers jobs, whose retries do not stall a stack.
func hasCrashLoop(s status.ServiceStatus) bool {
	const minFailures = 3
	return slices.ContainsFunc(s.Tasks, func(t status.TaskStatus) bool {
		return t.Report.Failures >= minFailures && !t.Report.Ready()
	})
}

func hasFailedTask(s status.ServiceStatus) bool {
	return slices.ContainsFunc(s.Tasks, func(t status.TaskStatus) bool {
		return t.Report.Phase == state.PhaseFailed
	})
}

// disableRestarts keeps Docker from starting the old containers beside the stacks. An undo restores the policies.
func (a *Adoption) disableRestarts(ctx context.Context, j *journal) {
	args := append([]string{"update", "--restart=no"}, state.Keys(j.Restart)...)
	if err := a.docker.run(ctx, queryTimeout, nil, args...); err != nil {
		a.Logf("warning: Docker may restart the old containers; remove them with `docker compose down`: %v", err)
	}
}
