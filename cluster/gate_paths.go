package cluster

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// An operation can deploy a release long after its nodes have looked at its host paths. This file makes them look again.

// checkWantedPaths is checkPaths for the accepted release of the operation's stack.
func (n *Node) checkWantedPaths(ctx context.Context, op api.Operation) error {
	v := n.View()
	e, _ := v.Stacks.Get(op.Stack)
	if e.Value.Wanted.Decision != state.DecisionAccepted {
		return nil
	}
	spec, isStored := v.Rendered(e.Value.Wanted.Release)
	if !isStored { // a stack that does not follow Git stores no new release
		spec = n.reviewer.LatestSpec(&e.Value)
	}
	return n.checkPaths(ctx, v, op, spec)
}

// checkPaths returns an error if a release would give a service a host path with older files than it has now.
func (n *Node) checkPaths(ctx context.Context, v *state.View, op api.Operation, spec manifest.Stack) error {
	if op.Force {
		return nil
	}
	stack, _ := v.Stacks.Get(op.Stack)
	var risks []string
	for change, found := range n.lookAtDisks(ctx, &manifest.Bundle{Source: stack.Value.Source, Stacks: []manifest.Stack{spec}}, nil) {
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
