package volumeops

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file tells the leader where the host paths of this node lead, so that it recognizes a directory under each name.

// recordLinks records the targets of those host paths of a service that have a symbolic link.
func (k *keeper) recordLinks(ctx context.Context, spec *manifest.Service, stack string) error {
	v := k.View()
	if v.Format < state.MachinesFormat {
		return nil
	}
	links := coverage.HostLinks.OnNode(k.ID)
	var items []state.Item
	for _, path := range coverage.HostPathsOf(v, stack, spec) {
		real, err := filepath.EvalSymlinks(path)
		stored, isStored := links.Get(v, path)
		switch {
		case err != nil || real == stored.Value || volumes.IsUnsavedPath(real):
		case real != path:
			items = append(items, state.Item{links.Set(path, real)})
		case isStored:
			items = append(items, state.Item{links.Delete(path, stored.Version)})
		}
	}
	if len(items) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	res, err := k.Propose(ctx, state.Command{Actor: "node/" + k.ID, Items: items})
	if err != nil {
		return fmt.Errorf("record the targets of the host paths of %s: %w", stack, err)
	}
	control.Await(ctx, k.State, res.Index)
	return nil
}

// runLinkSurvey records the links of the tasks that were created before this agent started, and forgets unused ones.
func (k *keeper) runLinkSurvey(ctx context.Context, _ control.State) error {
	isReady := func(v *state.View) bool { return v.Format >= state.MachinesFormat }
	if !control.Until(ctx, k.State, isReady) {
		return nil
	}
	v := k.View()
	used := map[string]bool{}
	for _, e := range v.Tasks.All() {
		if t := &e.Value; t.Node == k.ID {
			if err := k.recordLinks(ctx, v.ServiceSpec(t.Spec), t.Stack); err != nil {
				return err // as without a leader; the survey is repeated
			}
			for _, path := range coverage.HostPathsOf(v, t.Stack, v.ServiceSpec(t.Spec)) {
				used[path] = true
			}
		}
	}
	links := coverage.HostLinks.OnNode(k.ID)
	var unused []state.Item
	for path, e := range links.All(v) {
		if !used[path] {
			unused = append(unused, state.Item{links.Delete(path, e.Version)})
		}
	}
	_ = control.ProposeAll(ctx, k.State, "node/"+k.ID, unused) // the next agent tries again
	<-ctx.Done()
	return nil
}
