package cluster

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/filediff"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// fileDrift lists this node's running tasks of one or all stacks whose mounted repository files were edited.
func (n *Node) fileDrift(v *state.View, stack string) (out []api.TaskDrift, err error) {
	diffs := map[[2]string]string{} // by path and name, because tasks share files
	for id, e := range v.Tasks.All() {
		t := &e.Value
		report, _ := v.Reports.Get(id)
		if t.Node != n.cfg.ID || stack != "" && t.Stack != stack || t.Desired != state.DesiredRun || !report.Value.Running() {
			continue
		}
		d := api.TaskDrift{Task: id, Stack: t.Stack, Service: t.Service, Node: t.Node}
		spec, _ := v.Specs.Get(t.Spec)
		for _, c := range spec.Value.Service.Containers {
			for _, m := range c.Mounts {
				if m.Kind != manifest.MountContent || m.Seed || ignoresFiles(v, t.Stack, c.Name) {
					continue
				}
				source := n.worker.PrivateCopy(id, &c, m)
				if source == "" {
					source = n.cfg.Blobs.LaidOut(m.Digest, m.Dir, m.Mode&0o111 != 0)
				}
				key := [2]string{source, m.Source}
				if _, known := diffs[key]; !known {
					if diffs[key], err = filediff.Edits(n.cfg.Blobs, source, m); err != nil {
						return nil, fmt.Errorf("check the mount at %s of %s: %w", m.Target, id, err)
					}
				}
				if diffs[key] != "" {
					d.Drift = append(d.Drift, state.Drift{Kind: api.DriftFile, Path: c.Name + ".files", Have: diffs[key]})
				}
			}
		}
		if len(d.Drift) > 0 {
			out = append(out, d)
		}
	}
	return out, nil
}

func ignoresFiles(v *state.View, stack, container string) bool {
	e, _ := v.Stacks.Get(stack)
	if e.Value.Applied == nil {
		return false
	}
	rel, _ := v.Releases.Get(e.Value.Applied.Release)
	return slices.ContainsFunc(rel.Value.Stack.IgnoreDrift, func(path string) bool {
		return path == "files" || path == container+".files"
	})
}
