package adoption

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/tasks/taskops"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file describes a stack that is about to move to Docker Compose.

// runningStack returns a stack with the version that each service runs, and the commit that has these versions.
func runningStack(v *state.View, name string) (stack manifest.Stack, commit string, err error) {
	stored, exists := v.Stacks.Get(name)
	applied := stored.Value.Applied
	switch {
	case !exists:
		return stack, "", api.NotFoundf("stack", name, v.Stacks.Keys())
	case applied == nil || stored.Value.Removing:
		return stack, "", api.Conflictf("stack %s is not deployed; see `gitopsctl status %[1]s`", name)
	}
	stack, _ = v.Rendered(applied.Release)
	commit = applied.Revision.Commit
	if stored.Value.Wanted.Release == applied.Release {
		commit = stored.Value.Wanted.Revision.Commit
	}
	release, _ := v.Releases.Get(applied.Release)
	stack.Services = slices.Clone(stack.Services)
	for i, s := range stack.Services {
		e, _ := v.Services.Get(state.ServiceKey(name, s.Name))
		svc := e.Value
		isChanging := svc.Step != state.StepDone && svc.Target != svc.Stable || svc.Step == state.StepRollback
		hasNeverWorked := svc.Step == state.StepPaused && svc.Stable == ""
		if isChanging && !hasNeverWorked {
			return stack, "", api.Conflictf("%s/%s has an unfinished rollout; let it finish, or run `gitopsctl abort %[1]s`",
				name, s.Name)
		}
		if spec := v.FindSpec(svc.Target); spec != nil && svc.Target != release.Value.Services[s.Name] {
			stack.Services[i] = *spec
			commit = cmp.Or(svc.StableRevision.Commit, commit)
		}
	}
	return stack, commit, nil
}

func (h handlers) departure(ctx context.Context, _ api.Reader, q api.StackQuery) (out api.Departure, err error) {
	v := h.View()
	stack, commit, err := runningStack(v, q.Stack)
	if err != nil {
		return out, err
	}
	if out.Layout, err = h.nodeLayout(ctx, v, q.Stack); err != nil {
		return out, err
	}
	if out.Layout.IsEjected {
		return out, api.Conflictf("stack %s is already ejected, so Docker has its newer data", q.Stack)
	}
	if err := h.describeContainers(ctx, v, &stack, &out.Layout); err != nil {
		return out, err
	}
	stored, _ := v.Stacks.Get(q.Stack)
	source, _ := v.Sources.Get(stored.Value.Source)
	out.Source = stored.Value.Source
	out.SourcePath = source.Value.Path
	out.Commit = commit
	out.Version = manifest.Hash(stack.Services)
	out.Images = runningImages(v, &stack)
	out.Shared = findSharers(v, &stack)
	hold, isHeld := state.Holds.Get(v, taskops.HoldName(q.Stack))
	out.HasStops, out.Hold = isHeld, strconv.FormatUint(hold.Version, 10)
	for i := range stack.Services {
		s := &stack.Services[i]
		if !isHeld || !hold.Value.Covers(s.Name) {
			out.Running = append(out.Running, s.Name)
		}
		for id, t := range v.TasksOf(state.ServiceKey(q.Stack, s.Name)) {
			if report, _ := v.Reports.Get(id); rollout.IsFinishedRun(v, t.Value, report.Value) && !slices.Contains(out.Finished, s.Name) {
				out.Finished = append(out.Finished, s.Name)
			}
		}
		out.Losses = append(out.Losses, listLosses(v, s)...)
		isPublished := func(p manifest.Port) bool { return p.Published != 0 }
		if s.Replicas > 1 && slices.ContainsFunc(s.Ports, isPublished) {
			out.Risks = append(out.Risks, fmt.Sprintf("the %d replicas of %s/%s share a published port, so Docker would fail "+
				"to start all but one; commit deploy.replicas: 1 first", s.Replicas, stack.Name, s.Name))
		}
	}
	err = describeDepartingData(v, &stack, &out)
	return out, err
}

// runningImages prefers what the nodes report, and otherwise takes the digest that a new task would get.
func runningImages(v *state.View, stack *manifest.Stack) map[string]api.ImageExport {
	out := map[string]api.ImageExport{}
	for _, s := range stack.Services {
		key := state.ServiceKey(stack.Name, s.Name)
		svc, _ := v.Services.Get(key)
		for _, c := range s.Containers {
			c.PullPolicy = "" // otherwise a tag that is followed has no digest
			digest := images.PinnedDigest(v, stack.Name, s.Name, &c)
			for id, t := range v.TasksOf(key) {
				if report, _ := v.Reports.Get(id); t.Value.Spec == svc.Value.Target {
					digest = cmp.Or(report.Value.Images[c.Name], digest)
				}
			}
			if digest != "" {
				out[c.Name] = api.ImageExport{Stack: stack.Name, Image: c.Image, Digest: digest, Platform: c.Platform}
			}
		}
	}
	return out
}

// findSharers returns the other stacks that would lose a network or a volume that they have in common with a stack.
func findSharers(v *state.View, stack *manifest.Stack) map[string]string {
	out := map[string]string{}
	overlays := v.OverlayNetworks()
	for name, e := range v.Stacks.All() {
		if name == stack.Name || e.Value.Applied == nil || v.IsEjected(name) {
			continue
		}
		release, _ := v.Releases.Get(e.Value.Applied.Release)
		other := &release.Value.Stack
		for _, n := range stack.Networks {
			isJoined := slices.ContainsFunc(other.Networks, func(o manifest.Network) bool { return o.Name == n.Name })
			if isJoined && n.Macvlan == nil && manifest.CanSee(stack.Machine(), other.Machine(), overlays[n.Name]) {
				out[name] = "network " + n.Name
			}
		}
		for _, vol := range stack.Volumes {
			isMounted := slices.ContainsFunc(other.Volumes, func(o manifest.Volume) bool { return o.Name == vol.Name })
			if isMounted && !vol.HasDevice() && manifest.CanSee(stack.Machine(), other.Machine(), false) {
				out[name] = "volume " + vol.Name
			}
		}
	}
	return out
}

func listLosses(v *state.View, s *manifest.Service) (out []string) {
	isLeased := slices.ContainsFunc(s.Containers, func(c manifest.Container) bool {
		return slices.ContainsFunc(c.Secrets, func(use manifest.SecretUse) bool {
			secret, _ := v.Secrets.Get(use.Secret)
			return len(secret.Value.Leased) > 0
		})
	})
	for _, r := range s.Routes {
		out = append(out, fmt.Sprintf("the route of %s for %s; publish a port, and put a proxy before it", s.Name, r.Host))
	}
	for _, loss := range []struct {
		applies bool
		format  string
	}{
		{s.Schedule != nil, "the schedule of %s, which `up` runs at once; give it a profile after eject, and run it from cron"},
		{s.Backup != nil, "the backups of %s; back up Docker's copy, because gitopsd keeps only a stale one"},
		{s.Standby != nil, "the standby copy of %s; replicate Docker's copy yourself"},
		{s.Autoscale != nil, "the autoscaling of %s; set deploy.replicas"},
		{s.Allow != nil, "the network rules of %s; separate its networks instead"},
		{isLeased, "the leased credentials of %s, which expire; replace them with lasting ones"},
	} {
		if loss.applies {
			out = append(out, fmt.Sprintf(loss.format, s.Name))
		}
	}
	return out
}

// describeDepartingData lists the data that Docker needs a copy of. It fails unless all is on this node, and at rest.
func describeDepartingData(v *state.View, stack *manifest.Stack, out *api.Departure) error {
	here := out.Layout.Node
	found := map[string]api.DepartingData{} // by path
	var mounted []state.Volume
	for _, s := range stack.Services {
		for _, c := range s.Containers {
			for _, m := range c.Mounts {
				at := out.Layout.Containers[c.Name].Mounts[m.Target]
				if at.Volume != nil {
					mounted = append(mounted, *at.Volume)
				}
				if _, absent := os.Lstat(at.Path); absent == nil && m.Kind != manifest.MountBind {
					found[at.Path] = api.DepartingData{Kind: m.Kind, Name: m.Source, Path: at.Path}
				}
			}
		}
	}
	for _, e := range v.Volumes.All() {
		vol := e.Value
		isOwn := vol.Stack == stack.Name
		isMounted := slices.ContainsFunc(mounted, func(m state.Volume) bool { return m.Kind == vol.Kind && m.Name == vol.Name })
		isNamesake := vol.Node != here && !isOwn && v.Volumes.Has(state.VolumeKey(here, vol.Kind, vol.Name))
		isUsed := isMounted && !isNamesake || isOwn && (vol.Kind == manifest.MountAnonymous || vol.Kind.IsWorkCopy())
		if !isUsed || vol.Orphan || vol.Unwritten {
			continue
		}
		if claim := volumes.FindConflict(v, volumes.VolumeChoose, "", vol); claim != nil {
			return api.Conflictf("volume %s is busy: %s", vol.Name, claim)
		}
		dir := volume.Dir(out.Layout.DataRoot, stack.DataRoot, vol)
		_, absent := os.Lstat(dir)
		hasDevice := slices.ContainsFunc(stack.Volumes, func(d manifest.Volume) bool { return d.Name == vol.Name && d.HasDevice() })
		switch {
		case vol.Node != here && vol.Kind == manifest.MountBind:
			out.Risks = append(out.Risks, fmt.Sprintf("stack %s uses %s on node %s, and Docker would use that path here",
				stack.Name, vol.Name, v.NodeName(vol.Node)))
		case vol.Node != here:
			return api.Conflictf("volume %s is on node %s; run eject there, or move it here with `gitopsctl volume move`",
				vol.Name, v.NodeName(vol.Node))
		case vol.Kind == manifest.MountBind || vol.Kind.IsWorkCopy() || hasDevice:
		case absent != nil:
			return api.Conflictf("the data of volume %s is missing; see `gitopsctl status %s`: %v", vol.Name, stack.Name, absent)
		case vol.Kind == manifest.MountAnonymous:
			found[dir] = api.DepartingData{Kind: vol.Kind, Name: vol.Name, Path: dir}
		}
	}
	for _, dir := range state.Keys(found) {
		out.Data = append(out.Data, found[dir])
	}
	return nil
}
