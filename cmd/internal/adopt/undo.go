package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain"
)

// Undo returns projects to Docker, each with those of the same cutover. If the stacks have newer data,
// Undo calls confirm and copies it back.
func (a *Adoption) Undo(ctx context.Context, confirm func(question string) error) error {
	unlock, err := lockDir(a.journalDir())
	if err != nil {
		return err
	}
	defer unlock()
	if err := a.finishInterrupted(ctx); err != nil {
		return err
	}
	unfinished, err := a.findJournals(unfinishedSuffix)
	for _, j := range unfinished {
		a.docker.host = cmp.Or(a.DockerHost, j.DockerHost)
		undoErr := a.undoInterrupted(ctx, j, confirm)
		err = errors.Join(err, undoErr)
	}
	if len(unfinished) > 0 || err != nil {
		return err
	}
	finished, err := a.findJournals(finishedSuffix)
	if len(finished) == 0 && err == nil {
		return fmt.Errorf("there is no unfinished adoption of %s, and no record of a finished one; "+
			"`gitopsctl eject` moves any Compose stack to Docker",
			cmp.Or(strings.Join(a.Projects, ", "), "any project"))
	}
	returned := map[string]bool{}
	for _, j := range finished {
		if slices.ContainsFunc(j.Stacks, func(stack string) bool { return returned[stack] }) {
			continue // a later adoption superseded it
		}
		a.docker.host = cmp.Or(a.DockerHost, j.DockerHost)
		if err := a.goBack(ctx, j, confirm); err != nil {
			return err
		}
		for _, stack := range j.Stacks {
			returned[stack] = true
		}
	}
	return err
}

// goBack reverses a successful adoption. No data is deleted: Docker's old copies and the stacks' are renamed.
func (a *Adoption) goBack(ctx context.Context, j *journal, confirm func(string) error) error {
	back := j.wayBack(nil)
	if err := a.checkWayBack(ctx, j, back); err != nil {
		return err
	}
	if err := checkSpace(back); err != nil {
		return err
	}
	if err := a.confirmReturn(j, back, confirm); err != nil {
		return err
	}
	j.outcome = "returned"
	return a.returnData(ctx, j, finishedSuffix, nil)
}

func (a *Adoption) confirmReturn(j *journal, back []transfer, confirm func(string) error) error {
	for _, t := range back {
		a.Logf("will copy %s (%s) back to %s", t.From, plain.Size(diskUsage(t.From)), t.To)
	}
	return confirm("this stops " + strings.Join(j.Stacks, ", ") + " and returns the data to Docker")
}

// returnData stops the stacks, copies their data back, and starts Docker's containers. suffix is the journal's.
// The data of the idle stacks is not returned.
func (a *Adoption) returnData(ctx context.Context, j *journal, suffix string, idle []string) error {
	if err := a.stopStacks(ctx, j.Stacks); err != nil {
		return err
	}
	err := a.copyBack(ctx, j.wayBack(idle), nil, "before-adoption")
	for _, stack := range j.Stacks {
		if err != nil || slices.Contains(idle, stack) {
			continue
		}
		m := &move{stack: stack}
		if err = a.loadLayout(ctx, m); err == nil {
			err = a.returnWrittenFiles(ctx, stack, m.layout, j.Shapes[stack].Checkouts, "before-adoption")
		}
	}
	if err != nil {
		return fmt.Errorf("%w\nNothing runs now. Repeat the undo, or run `gitopsctl start` for each of: %s",
			err, strings.Join(j.Stacks, ", "))
	}
	j.Returned = true
	if err := a.writeJournal(j, unfinishedSuffix); err != nil {
		return err
	}
	if suffix != unfinishedSuffix {
		if err := os.Remove(a.journalPath(j, suffix)); err != nil {
			return err
		}
	}
	return a.undo(context.WithoutCancel(ctx), j, true)
}

// checkWayBack fails unless Docker's containers can continue with the stacks' data.
func (a *Adoption) checkWayBack(ctx context.Context, j *journal, back []transfer) (err error) {
	for _, stack := range j.Stacks {
		if m := (&move{stack: stack}); a.loadLayout(ctx, m) == nil && m.layout.IsEjected {
			return fmt.Errorf("stack %s is already ejected, so Docker has its newer data; run `gitopsctl eject` for any "+
				"stack that was adopted with it\nNothing was changed", stack)
		}
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("%w\nNothing was changed. To move to new containers with today's images and data, run "+
				"`gitopsctl eject %s` in the checkout", err, strings.Join(j.Stacks, " "))
		}
	}()
	containers, err := inspect[container](ctx, a.docker, "container", state.Keys(j.Restart)...)
	if err != nil {
		return fmt.Errorf("%w; returning to Docker needs its old containers", err)
	}
	if err := a.checkIngressPorts(ctx, containers); err != nil {
		return err
	}
	var differences []string
	for _, c := range containers {
		if c.State.Running {
			return fmt.Errorf("container %s runs in Docker; stop it first", c.name())
		} else if c.State.StartedAt.After(j.Time) {
			differences = append(differences, "container "+c.name()+" ran after the adoption, so Docker's data may be newer")
		}
	}
	for _, stack := range j.Stacks {
		m := &move{stack: stack}
		if err := a.loadLayout(ctx, m); err != nil {
			return err
		}
		if len(m.layout.Elsewhere) > 0 {
			return fmt.Errorf("volume %s is on another node; move it here with `gitopsctl volume move`", m.layout.Elsewhere[0])
		}
		differences = append(differences, j.Shapes[stack].changes(stack, m.layout)...)
		differences = append(differences, layerRisks(m.layout)...)
	}
	if err := checkReplaceable(back); err != nil {
		return err
	}
	return a.accept("Docker's containers may not fit the current data", differences)
}

func (s shape) changes(stack string, layout api.Layout) (out []string) {
	if !layout.Current {
		return []string{"stack " + stack + " is removed or has not applied its newest revision"}
	}
	now := shapeOf(layout)
	for _, service := range state.Keys(now.Images) {
		if was, existed := s.Images[service]; !existed {
			out = append(out, fmt.Sprintf("service %s/%s is new and has no container in Docker", stack, service))
		} else if was != now.Images[service] {
			out = append(out, fmt.Sprintf("service %s/%s runs %s, and Docker would run %s", stack, service,
				cmp.Or(now.Images[service], "a build"), cmp.Or(was, "a build")))
		}
	}
	for _, path := range now.Paths {
		if !slices.Contains(s.Paths, path) {
			out = append(out, fmt.Sprintf("stack %s has new data in %s, which Docker would not get", stack, path))
		}
	}
	return out
}

// undo needs the daemon only if a stack may run. Docker is not started until the stacks have stopped,
// because both would write to the same host paths.
func (a *Adoption) undo(ctx context.Context, j *journal, mayRun bool) error {
	errs := []error{removePartialCopies(j.Copies)} // first, because the disk may be full
	if mayRun {
		if err := a.stopStacks(ctx, j.Stacks); err != nil {
			return err
		}
		if len(j.Networks) > 0 {
			errs = append(errs, a.releaseSubnets(ctx, j.Stacks))
		}
	}
	errs = append(errs, a.restoreNetworks(ctx, j.Networks))
	for _, id := range j.Containers {
		errs = append(errs, a.docker.run(ctx, changeTimeout, nil, "start", id))
	}
	for _, id := range state.Keys(j.Restart) {
		errs = append(errs, a.docker.run(ctx, queryTimeout, nil, "update", "--restart="+j.Restart[id], id))
	}
	for _, t := range j.Copies {
		errs = append(errs, a.setAside(t.To, cmp.Or(j.outcome, "failed"), "the stack's copy"))
	}
	for i := 0; mayRun && i < len(j.Stacks); i++ {
		errs = append(errs, a.discardWrittenFiles(j, j.Stacks[i], cmp.Or(j.outcome, "failed")))
	}
	if !mayRun && a.hold(ctx, j.Stacks, state.NotAdopted) != nil {
		a.Logf("warning: the daemon did not respond, so `gitopsctl status` still shows a cutover")
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return os.Remove(a.journalPath(j, unfinishedSuffix))
}
