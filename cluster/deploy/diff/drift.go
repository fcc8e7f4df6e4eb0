package diff

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Drifts finds the changes that were made on nodes.
type Drifts struct{ feature.Host }

// Drift compares the containers of one or all stacks with their applied revisions. It queries each node once, and all
// at the same time. See [api.Live].
func (c Drifts) Drift(ctx context.Context, stack string) ([]api.TaskDrift, error) {
	v := c.View()
	if _, ok := v.Stacks.Get(stack); !ok && stack != "" {
		return nil, api.NotFoundf("stack", stack, v.Stacks.Keys())
	}
	if api.CallerOf(ctx).Node != "" {
		return c.localDrift(ctx, v, stack)
	}
	tasks := map[string][]state.Task{c.ID: nil} // by node
	for _, e := range v.Tasks.All() {
		if t := e.Value; t.Node != "" && (stack == "" || t.Stack == stack) {
			tasks[t.Node] = append(tasks[t.Node], t)
		}
	}
	var found []api.TaskDrift
	ask := func(id string) ([]api.TaskDrift, error) { return c.queryDrift(ctx, v, id, stack) }
	for _, a := range peer.Each(v, state.Keys(tasks), ask) {
		if a.Err != nil {
			a.Value = uncheckedTasks(v, tasks[a.ID], a.Err)
		}
		found = append(found, a.Value...)
	}
	return append(found, uncheckedMounts(v, stack)...), ctx.Err()
}

// uncheckedMounts returns an entry for each stopped service with files from Git, which only a running task compares.
func uncheckedMounts(v *state.View, stack string) (out []api.TaskDrift) {
	isFromGit := func(m manifest.Mount) bool { return m.Kind == manifest.MountContent }
	mountsFiles := func(c manifest.Container) bool { return slices.ContainsFunc(c.Mounts, isFromGit) }
	for key, e := range v.Services.All() {
		own, service, _ := strings.Cut(key, "/")
		spec := v.ServiceSpec(e.Value.Target)
		isStopped := (stack == "" || own == stack) && !spec.Job() && deployment.IsStopped(v, own, service)
		if isStopped && slices.ContainsFunc(spec.Containers, mountsFiles) {
			drift := state.Drift{Kind: api.DriftUnchecked, Have: "mounted files are not compared while a service is stopped"}
			out = append(out, api.TaskDrift{Task: key, Stack: own, Service: service, Drift: []state.Drift{drift}})
		}
	}
	return out
}

// queryDrift returns the drift on one node.
func (c Drifts) queryDrift(ctx context.Context, v *state.View, node, stack string) (out []api.TaskDrift, err error) {
	if node == c.ID {
		return c.localDrift(ctx, v, stack)
	}
	err = c.Peers.Await(ctx, v, node, func(ctx context.Context, client *api.Client) (err error) {
		out, err = client.Drift(ctx, stack)
		return err
	})
	return out, err
}

// uncheckedTasks returns an entry for each task that may still run on a node that could not be checked.
func uncheckedTasks(v *state.View, tasks []state.Task, cause error) (out []api.TaskDrift) {
	drift := state.Drift{Kind: api.DriftUnchecked, Have: cause.Error()}
	if errors.Is(cause, peer.ErrAbsent) {
		drift.Want = api.WantReachable
	}
	for _, t := range tasks {
		if report, _ := v.Reports.Get(t.ID); !report.Value.HasEnded() {
			out = append(out, api.TaskDrift{Task: t.ID, Stack: t.Stack, Service: t.Service, Node: t.Node, Drift: []state.Drift{drift}})
		}
	}
	return out
}

// localDrift returns the drift on this node.
func (c Drifts) localDrift(ctx context.Context, v *state.View, stack string) ([]api.TaskDrift, error) {
	drifts, err := c.Worker.Drift(ctx)
	if err != nil {
		return nil, err
	}
	out := c.fileDrift(v, stack)
	for _, id := range slices.Sorted(maps.Keys(drifts)) {
		d := api.TaskDrift{Task: id, Node: c.ID, Drift: drifts[id], Healed: true}
		if t, ok := v.Tasks.Get(id); ok {
			d.Stack, d.Service = t.Value.Stack, t.Value.Service
			if st, ok := v.Stacks.Get(d.Stack); ok && st.Value.Applied != nil {
				rel, _ := v.Releases.Get(st.Value.Applied.Release)
				d.Healed = rel.Value.Stack.Drift != manifest.DriftReport
			}
		} else if net, ok := v.Networks.Get(id); ok {
			d.Stack, d.Healed = net.Value.Stack, false
		}
		if stack != "" && d.Stack != stack {
			continue
		}
		out = append(out, d)
	}
	return out, nil
}
