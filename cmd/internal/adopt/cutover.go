package adopt

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/volume"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// partialSuffix marks a copy until all copies are complete.
const partialSuffix = ".adopting"

// recoveryTime is how long a stalled stack may keep retrying. Many programs crash until their
// database is up.
const recoveryTime = time.Minute

// journal is what is needed to undo a cutover. It is on disk for as long as the cutover lasts.
type journal struct {
	DockerHost string     `json:"dockerHost,omitempty"`
	Containers []string   `json:"containers"` // that were running, in start order
	Copies     []transfer `json:"copies"`
}

func (a *Adoption) journalPath() string {
	return filepath.Join(a.layout.DataRoot, "adopt", a.Stack+".json")
}

func (a *Adoption) checkNoJournal() error {
	if _, err := os.Stat(a.journalPath()); err == nil {
		return fmt.Errorf("an adoption of %s has not finished; run `gitopsctl adopt %[1]s --undo`", a.Stack)
	}
	return nil
}

func (a *Adoption) cutOver(ctx context.Context, p *plan) error {
	j := journal{DockerHost: a.DockerHost, Copies: p.copies}
	for _, c := range p.project.containers {
		if c.State.Running {
			j.Containers = append(j.Containers, c.ID)
		}
	}
	if err := a.checkNoJournal(); err != nil {
		return err
	}
	if err := writeDurably(a.journalPath(), manifest.Canonical(j)); err != nil {
		return fmt.Errorf("%w\nDocker's project was not stopped", err)
	}
	err := a.stopAndCopy(ctx, p)
	mayRun := err == nil
	if mayRun {
		err = a.start(ctx, p)
	}
	ctx = context.WithoutCancel(ctx)
	if err == nil {
		a.disableRestarts(ctx, p.project)
		return os.Remove(a.journalPath())
	}
	a.Logf("adoption failed; returning to Docker")
	if undoErr := a.undo(ctx, j, mayRun); undoErr != nil {
		return fmt.Errorf("%w\nReturning to Docker also failed: %w\nFix that and run `gitopsctl adopt %s --undo`",
			err, undoErr, a.Stack)
	}
	return fmt.Errorf("%w\nDocker's project is running again", err)
}

func (a *Adoption) stopAndCopy(ctx context.Context, p *plan) error {
	for _, c := range slices.Backward(p.project.containers) {
		a.Logf("stopping %s", strings.TrimPrefix(c.Name, "/"))
		// Docker completes a canceled stop, which would then race with the undo.
		err := a.docker.run(context.WithoutCancel(ctx), changeTimeout, nil, "stop", c.ID)
		if err := cmp.Or(err, context.Cause(ctx)); err != nil {
			return err
		}
	}
	for _, t := range p.copies {
		a.Logf("copying %s to %s", t.From, t.To)
		if err := copyTree(ctx, t.From, t.To+partialSuffix); err != nil {
			return err
		}
	}
	if _, err := a.docker.project(ctx, a.Project); api.KindOf(err) != api.NotFound {
		return cmp.Or(err, errors.New("the project was started again during the copy; disable what restarts it"))
	}
	for _, t := range p.copies {
		if err := moveDurably(t.To+partialSuffix, t.To); err != nil {
			return err
		}
	}
	return p.markOwnVolumes()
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

func (a *Adoption) start(ctx context.Context, p *plan) error {
	a.Logf("starting stack %s", a.Stack)
	op := api.Adopt.With(api.Operation{Stack: a.Stack, Node: p.layout.Node}, api.AdoptedData{Volumes: p.volumes})
	if err := a.operate(context.WithoutCancel(ctx), op); err != nil { // an undo must not overtake it
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	progressed := time.Now()
	return await.Stack(ctx, a.Client, a.Stack, func(s reconcile.StackStatus) (string, error) {
		switch {
		case s.Outcome.Kind == state.Deployed:
			return "", nil
		case s.Outcome.Kind == "" && !slices.ContainsFunc(s.Services, hasCrashLoop):
			progressed = time.Now()
			return explain(s), nil
		case time.Since(progressed) < recoveryTime && !slices.ContainsFunc(s.Services, hasFailedTask):
			return explain(s), nil
		}
		why := explain(s)
		if i := slices.IndexFunc(s.Services, hasCrashLoop); i >= 0 {
			why = s.Services[i].Name + ": " + s.Services[i].Reason.Message
		}
		return "", fmt.Errorf("stack %s failed to start: %s; see `gitopsctl logs %[1]s`", a.Stack, why)
	})
}

// hasCrashLoop also covers jobs, whose retries do not stall a stack.
func hasCrashLoop(s reconcile.ServiceStatus) bool {
	const minFailures = 3
	return slices.ContainsFunc(s.Tasks, func(t reconcile.TaskStatus) bool {
		return t.Report.Failures >= minFailures && !t.Report.Ready()
	})
}

func hasFailedTask(s reconcile.ServiceStatus) bool {
	return slices.ContainsFunc(s.Tasks, func(t reconcile.TaskStatus) bool {
		return t.Report.Phase == state.PhaseFailed
	})
}

// disableRestarts keeps Docker from starting the old containers at its next start.
func (a *Adoption) disableRestarts(ctx context.Context, p *project) {
	args := []string{"update", "--restart=no"}
	for _, c := range p.containers {
		args = append(args, c.ID)
	}
	if err := a.docker.run(ctx, queryTimeout, nil, args...); err != nil {
		a.Logf("warning: Docker may restart the old containers; remove them with `docker compose down`: %v", err)
	}
}

// Undo returns to Docker after an adoption that was killed.
func (a *Adoption) Undo(ctx context.Context) error {
	unlock, err := lockDir(filepath.Dir(a.journalPath()))
	if err != nil {
		return err
	}
	defer unlock()
	data, err := os.ReadFile(a.journalPath())
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("there is no unfinished adoption of %s", a.Stack)
	}
	var j journal
	if err := cmp.Or(err, json.Unmarshal(data, &j)); err != nil {
		return fmt.Errorf("read %s: %w", a.journalPath(), err)
	}
	a.docker.host = cmp.Or(a.DockerHost, j.DockerHost)
	return a.undo(ctx, j, true)
}

// undo needs the daemon only if the stack may run. Docker is not started until the stack has stopped,
// because both would write to the same host paths.
func (a *Adoption) undo(ctx context.Context, j journal, mayRun bool) error {
	var errs []error
	for _, t := range j.Copies {
		errs = append(errs, os.RemoveAll(t.To+partialSuffix)) // first, because the disk may be full
	}
	if mayRun {
		if err := a.stopStack(ctx); err != nil {
			return err
		}
	}
	for _, id := range j.Containers {
		errs = append(errs, a.docker.run(ctx, changeTimeout, nil, "start", id))
	}
	// Complete copies are kept, because the stack may have accepted writes.
	for _, t := range j.Copies {
		aside := t.To + ".failed-" + time.Now().UTC().Format("20060102T150405.000")
		if err := os.Rename(t.To, aside); err == nil {
			a.Logf("kept the stack's copy in %s", aside)
		} else if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return os.Remove(a.journalPath())
}

// stopStack has its own time limit, because a short --timeout may be the reason for the undo.
func (a *Adoption) stopStack(ctx context.Context) error {
	const minTimeout = 5 * time.Minute
	a.Timeout = max(a.Timeout, minTimeout)
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	if err := a.operate(ctx, stopOperation(a.Stack)); err != nil {
		return err
	}
	return await.Stopped(ctx, a.Client, a.Stack, "")
}
