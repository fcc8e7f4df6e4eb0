package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
	"github.com/gitopsd/gitopsd/cmd/internal/output"
	"github.com/gitopsd/gitopsd/reconcile/state"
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
		err = errors.Join(err, a.undoInterrupted(ctx, j, confirm))
	}
	if len(unfinished) > 0 || err != nil {
		return err
	}
	finished, err := a.findJournals(finishedSuffix)
	if len(finished) == 0 && err == nil {
		return fmt.Errorf("there is no unfinished adoption of %s, and no record of a finished one",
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
		a.Logf("will copy %s (%s) back to %s", t.From, output.Size(diskUsage(t.From)), t.To)
	}
	return confirm("this stops " + strings.Join(j.Stacks, ", ") + " and returns the data to Docker")
}

// returnData stops the stacks, copies their data back, and starts Docker's containers. suffix is the journal's.
// The data of the idle stacks is not returned.
func (a *Adoption) returnData(ctx context.Context, j *journal, suffix string, idle []string) error {
	if err := a.stopStacks(ctx, j.Stacks); err != nil {
		return err
	}
	err := a.copyBack(ctx, j.wayBack(idle))
	for _, stack := range j.Stacks {
		if err == nil && !slices.Contains(idle, stack) {
			err = a.returnWrittenFiles(ctx, j, stack)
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

func (a *Adoption) copyBack(ctx context.Context, back []transfer) error {
	for _, t := range back {
		a.Logf("copying %s to %s", t.From, t.To)
		if err := os.RemoveAll(t.partial()); err != nil {
			return err
		}
		if err := copyTree(ctx, t.From, t.partial()); err != nil {
			return errors.Join(err, removePartialCopies(back))
		}
	}
	for _, t := range back {
		if err := a.setAside(t.To, "before-adoption", "Docker's old copy"); err != nil {
			return err
		}
		if err := moveDurably(t.partial(), t.To); err != nil {
			return err
		}
	}
	return nil
}

// checkWayBack fails unless Docker's containers can continue with the stacks' data.
func (a *Adoption) checkWayBack(ctx context.Context, j *journal, back []transfer) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("%w\nNothing was changed", err)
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
	}
	if err := checkReplaceable(back); err != nil {
		return err
	}
	return a.accept("Docker's containers may not fit the current data", differences)
}

// checkIngressPorts fails if a container needs a port that the ingress holds. Stopping the stacks does not free it.
func (a *Adoption) checkIngressPorts(ctx context.Context, containers []container) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	routes, err := api.IngressRoutes.Call(ctx, a.Client, api.StackQuery{})
	if err != nil {
		return err
	}
	ingress, err := api.IngressShow.Call(ctx, a.Client, struct{}{})
	isPublic := func(r api.RouteInfo) bool { return !r.Internal }
	if err != nil || (ingress.Settings.UIHost == "" && !slices.ContainsFunc(routes, isPublic)) {
		return err
	}
	for _, c := range containers {
		for target, bindings := range c.HostConfig.PortBindings {
			for _, b := range bindings {
				if (b.HostPort == "80" || b.HostPort == "443") && strings.HasSuffix(target, "/tcp") {
					return fmt.Errorf("container %s needs port %s, which the ingress holds; first revert the commit "+
						"that added routes, and clear --ui-host with `gitopsctl ingress set`", c.name(), b.HostPort)
				}
			}
		}
	}
	return nil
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
		for i := 0; len(j.Networks) > 0 && i < len(j.Stacks); i++ {
			op := api.Operation{Stack: j.Stacks[i], Node: a.node}
			errs = append(errs, a.operate(ctx, api.ReleaseSubnets.With(op, struct{}{})))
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
	if !mayRun && a.hold(ctx, j.Stacks, notAdopted) != nil {
		a.Logf("warning: the daemon did not respond, so `gitopsctl status` still shows a cutover")
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return os.Remove(a.journalPath(j, unfinishedSuffix))
}

// minUndoTimeout applies because a short --timeout may be the reason for the undo.
const minUndoTimeout = 5 * time.Minute

func (a *Adoption) stopStacks(ctx context.Context, stacks []string) error {
	a.Timeout = max(a.Timeout, minUndoTimeout)
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	if err := a.hold(ctx, stacks, notAdopted); err != nil {
		return err
	}
	for _, stack := range stacks {
		if err := await.Stopped(ctx, a.Client, stack, ""); err != nil {
			return err
		}
	}
	return nil
}
