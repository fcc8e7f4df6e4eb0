package deployops

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/disklook"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// An operation can deploy a release long after its nodes have looked at its host paths. This file makes them look again.

// checkWantedPaths is checkPaths for the accepted release of a stack, if the operation deploys it.
func (c *Commands) checkWantedPaths(ctx context.Context, op api.Operation) error {
	v := c.View()
	e, _ := v.Stacks.Get(op.Stack)
	if !op.Kind.Has(api.FollowsGit) || e.Value.Wanted.Decision != state.DecisionAccepted {
		return nil
	}
	spec, isStored := v.Rendered(e.Value.Wanted.Release)
	if !isStored { // a stack that does not follow Git stores no new release
		spec = c.Reviewer.LatestSpec(&e.Value)
	}
	return c.checkPaths(ctx, v, op, spec)
}

// checkPaths returns an error if a release would give a service a host path with older files than it has now.
func (c *Commands) checkPaths(ctx context.Context, v *state.View, op api.Operation, spec manifest.Stack) error {
	if op.Force {
		return nil
	}
	stack, _ := v.Stacks.Get(op.Stack)
	var risks []string
	for change, found := range disklook.Ask(ctx, c.Host, &manifest.Bundle{Source: stack.Value.Source, Stacks: []manifest.Stack{spec}}, nil) {
		key := state.ServiceKey(op.Stack, change.Service)
		isSelected := op.Service == "" || op.Service == change.Service
		if found.NewerFile != "" && isSelected && v.Services.Has(key) {
			risks = append(risks, fmt.Sprintf("%s would get %s instead of %s, where %q is newer",
				key, change.HostPath, found.InUse, path.Base(found.NewerFile)))
		}
	}
	if len(risks) == 0 {
		return nil
	}
	slices.Sort(risks)
	return api.Conflictf("%s; stop %s, replace the older path with a copy from `cp -a`, repeat this command, and start %[2]s; "+
		"to leave the newer files behind, add --force", strings.Join(risks, "; "), op.Stack)
}
