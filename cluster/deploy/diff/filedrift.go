package diff

import (
	"fmt"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/filediff"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// fileDrift lists this node's running tasks of one or all stacks whose mounted repository files or secrets were edited.
func (c Drifts) fileDrift(v *state.View, stack string) (out []api.TaskDrift) {
	diffs := map[[2]string]string{} // by path and name, because tasks share files
	for id, e := range v.Tasks.All() {
		t := &e.Value
		report, _ := v.Reports.Get(id)
		if t.Node != c.ID || stack != "" && t.Stack != stack || t.Desired != state.DesiredRun || !report.Value.Running() {
			continue
		}
		d := api.TaskDrift{Task: id, Stack: t.Stack, Service: t.Service, Node: t.Node}
		for _, f := range c.Worker.EditedSecrets(v, t) {
			note := filediff.Note(f.Mount.Target, "an edited secret, which is not shown")
			d.Drift = append(d.Drift, state.Drift{Kind: api.DriftFile, Path: f.Container + ".files", Have: note})
		}
		for _, f := range c.Worker.MountedFiles(v, t) {
			key := [2]string{f.Path, f.Mount.Source}
			if _, known := diffs[key]; !known {
				secrets := v.ServiceSpec(t.Spec).Container(f.Container).Secrets
				edits, err := filediff.Edits(c.Blobs, f.Path, f.Mount, secrets)
				if err != nil {
					out = append(out, uncheckedTasks(v, []state.Task{*t}, fmt.Errorf("the mount at %s: %w", f.Mount.Target, err))...)
					continue
				}
				diffs[key] = edits
			}
			if diffs[key] != "" {
				drift := state.Drift{Kind: api.DriftFile, Path: f.Container + ".files", Have: diffs[key]}
				if f.Mount.Checkout {
					drift.Want = api.WantWritten
				} else if f.Mount.Seed {
					drift.Want = api.WantSeed
				}
				d.Drift = append(d.Drift, drift)
			}
		}
		if len(d.Drift) > 0 {
			out = append(out, d)
		}
	}
	return out
}
