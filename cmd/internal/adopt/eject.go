package adopt

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/render"
)

// This file moves stacks to Docker Compose. Their own data is only read, so after a failure they start again.

// Ejection is one such move. Call Plan and then Run.
type Ejection struct {
	*Adoption
	// Root is the work tree in which Compose will run.
	Root string
	// RenderOptions returns the options that render the work tree as the source of a stack.
	RenderOptions func(ctx context.Context, d api.Departure) (render.Options, error)

	leaving  []*leaving
	journals []*journal // of earlier adoptions, newest first
}

// leaving is the part of an ejection that concerns one stack.
type leaving struct {
	api.Departure
	name    string
	project string // its name in Docker
	dir     string // the project's directory
	inputs  render.StackInputs
	values  valuePlan
	model   composeModel
	// needsProjectFlag is set if Compose would give the project another name.
	needsProjectFlag bool
}

// Run stops the stacks and hands everything to Docker. It returns the commands that start the projects.
func (e *Ejection) Run(ctx context.Context) (commands []string, err error) {
	unlock, err := lockDir(e.journalDir())
	if err != nil {
		return nil, err
	}
	defer unlock()
	err = e.prepareCompose(ctx)
	// Docker can create a network only once the stacks have released its fixed subnet.
	needsSubnets := slices.ContainsFunc(e.leaving, (*leaving).hasFixedSubnet)
	var copies []transfer
	if err == nil && !needsSubnets {
		copies, err = e.createContainers(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("%w\nNothing was stopped", err)
	}
	err = e.stopLeaving(ctx)
	if err == nil && needsSubnets {
		if err = e.freeFixedSubnets(ctx); err == nil {
			copies, err = e.createContainers(ctx)
		}
	}
	if err == nil {
		err = e.handOverData(ctx, copies)
	}
	ctx = context.WithoutCancel(ctx)
	if err != nil {
		return nil, e.startAgain(ctx, err)
	}
	for _, l := range e.leaving {
		commands = append(commands, l.upCommand(e.docker.composeProgram()))
		if err := e.operate(ctx, api.Eject.With(api.Operation{Stack: l.name, Revision: l.Hold}, struct{}{})); err != nil {
			return nil, fmt.Errorf("%w\nDo not start Docker's project; run eject again for %s", err,
				strings.Join(e.Projects[slices.Index(e.Projects, l.name):], ", "))
		}
	}
	e.restoreRestartPolicies(ctx)
	return commands, nil
}

// stopLeaving stops the stacks. It notes their holds before it waits, so that no task can run unnoticed afterward.
func (e *Ejection) stopLeaving(ctx context.Context) error {
	if err := e.hold(ctx, e.Projects, state.Ejecting); err != nil {
		return err
	}
	for _, l := range e.leaving {
		now, err := e.loadDeparture(ctx, l.name)
		if err != nil {
			return err
		}
		l.Hold = now.Hold
	}
	return e.awaitStopped(ctx, e.Projects)
}

// prepareCompose gives Compose the values and the images, and checks that it would run what the stacks run.
func (e *Ejection) prepareCompose(ctx context.Context) error {
	claimed := map[string]string{}
	for _, l := range e.leaving {
		values, err := e.fetchValues(ctx, l.name)
		if err != nil {
			return err
		}
		l.values = planValues(l, e.checkout(ctx), &values, claimed)
		for _, name := range l.values.unknown {
			e.Logf("warning: this node lacks the value of %s, which no task of %s has; add it yourself", name, l.name)
		}
		if err := e.writeValues(l); err != nil {
			return err
		}
		if err := e.loadModel(ctx, l); err != nil {
			return err
		}
		images, others := l.compareModel(values.Variables)
		if len(images) > 0 {
			return fmt.Errorf("%s; %s", strings.Join(images, "; "), l.checkoutAdvice())
		}
		if err := e.accept("Compose would not run stack "+l.name+" as it runs now", others); err != nil {
			return err
		}
	}
	return e.loadImages(ctx)
}

// handOverData copies the data and the written files of the stopped stacks.
func (e *Ejection) handOverData(ctx context.Context, copies []transfer) error {
	layouts := map[*leaving]api.Layout{}
	for _, l := range e.leaving {
		now, err := e.loadDeparture(ctx, l.name)
		if err != nil {
			return err
		}
		if now.Version != l.Version || !slices.Equal(now.Data, l.Data) {
			return fmt.Errorf("stack %s has changed meanwhile; run eject again", l.name)
		}
		layouts[l] = now.Layout
	}
	if err := e.copyBack(ctx, copies, e.dockerProjects(), "before-eject"); err != nil {
		return err
	}
	for _, l := range e.leaving {
		checkouts := map[string]string{}
		for _, w := range layouts[l].Written {
			checkouts[w.Source] = resolve(filepath.Join(e.Root, l.inputs.Dir, w.Source))
		}
		if err := e.returnWrittenFiles(ctx, l.name, layouts[l], checkouts, "before-eject"); err != nil {
			return err
		}
		if err := e.writeValues(l); err != nil { // a directory that was set aside may have held some
			return err
		}
	}
	return nil
}

// startAgain reverts the stop after a failure, and adds the result to the error.
func (e *Ejection) startAgain(ctx context.Context, cause error) error {
	errs := []error{e.removeFixedSubnets(ctx)}
	for _, l := range e.leaving {
		services := []string{""}
		if l.HasStops {
			services = l.Running
		}
		for _, service := range services {
			op := api.Operation{Kind: api.Start.Kind, Stack: l.name, Service: service}
			err := e.operate(ctx, op)
			if api.KindOf(err) == api.Denied {
				err = e.operate(ctx, api.AbortEject.With(op, struct{}{}))
			}
			errs = append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("%w\nStarting the stacks again also failed: %w\nTheir data is unchanged; run `gitopsctl start` "+
			"for each of: %s", cause, err, strings.Join(e.Projects, ", "))
	}
	return fmt.Errorf("%w\nWhat ran before is starting again under gitopsd, on its unchanged data", cause)
}

func (e *Ejection) dockerProjects() (names []string) {
	for _, l := range e.leaving {
		names = append(names, l.project)
	}
	return names
}
