package adopt

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cmd/internal/await"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file has the steps that an undo and an ejection share.

// minUndoTimeout applies because a short --timeout may be the reason for the undo.
const minUndoTimeout = 5 * time.Minute

func (a *Adoption) stopStacks(ctx context.Context, stacks []string) error {
	a.Timeout = max(a.Timeout, minUndoTimeout)
	if err := a.hold(ctx, stacks, state.NotAdopted); err != nil {
		return err
	}
	return a.awaitStopped(ctx, stacks)
}

func (a *Adoption) awaitStopped(ctx context.Context, stacks []string) error {
	a.Timeout = max(a.Timeout, minUndoTimeout)
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	for _, stack := range stacks {
		if err := await.Stopped(ctx, a.Client, stack, ""); err != nil {
			return err
		}
	}
	return nil
}

func (a *Adoption) releaseSubnets(ctx context.Context, stacks []string) (err error) {
	for _, stack := range stacks {
		op := api.Operation{Stack: stack, Node: a.node}
		releaseErr := a.operate(ctx, api.ReleaseSubnets.With(op, struct{}{}))
		err = errors.Join(err, releaseErr)
	}
	return err
}

// copyBack replaces no destination until all copies are complete, and no container of the projects runs. label names
// what was there before.
func (a *Adoption) copyBack(ctx context.Context, back []transfer, projects []string, label string) (err error) {
	defer func() { err = errors.Join(err, removePartialCopies(back)) }()
	for _, t := range back {
		a.Logf("copying %s to %s", t.From, t.To)
		if err := os.RemoveAll(t.partial()); err != nil {
			return err
		}
		if err := copyTree(ctx, t.From, t.partial()); err != nil {
			return err
		}
	}
	if len(projects) > 0 {
		if err := a.docker.checkStopped(ctx, projects); err != nil {
			return err
		}
	}
	for _, t := range back {
		if !isEmptyDir(t.To) {
			if err := a.setAside(t.To, label, "Docker's old copy"); err != nil {
				return err
			}
		}
		if err := moveDurably(t.partial(), t.To); err != nil {
			return err
		}
	}
	return nil
}

func isEmptyDir(name string) bool {
	entries, err := os.ReadDir(name)
	return err == nil && len(entries) == 0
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
