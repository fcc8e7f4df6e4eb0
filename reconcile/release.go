package reconcile

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file converts between rendered stacks and the releases and specs in the Raft log.

// releaseOf converts a rendered stack to a release, replacing services by their hashes.
func releaseOf(spec *manifest.Stack) state.Release {
	r := state.Release{Stack: *spec, Services: make(map[string]string, len(spec.Services))}
	r.Stack.Services = nil
	for i := range spec.Services {
		r.Services[spec.Services[i].Name] = manifest.Hash(&spec.Services[i])
	}
	return r
}

// Rendered reassembles a stack from a release and its specs. It returns false if a part has been
// garbage-collected.
func Rendered(v *state.View, release string) (manifest.Stack, bool) {
	r, ok := v.Releases.Get(release)
	if !ok {
		return manifest.Stack{}, false
	}
	out := r.Value.Stack
	for _, name := range r.Value.Names() {
		s, ok := v.Specs.Get(r.Value.Services[name])
		if !ok {
			return manifest.Stack{}, false
		}
		out.Services = append(out.Services, s.Value.Service)
	}
	return out, true
}

// Earlier gathers every spec that the stack could roll back to into one stack, for policy to
// evaluate. It returns false if there are none.
func Earlier(v *state.View, stack string) (manifest.Stack, bool) {
	e, ok := v.Stacks.Get(stack)
	if !ok || e.Value.Applied == nil {
		return manifest.Stack{}, false
	}
	applied, _ := v.Releases.Get(e.Value.Applied.Release)
	stable := applied
	if e.Value.Stable != nil {
		stable, _ = v.Releases.Get(e.Value.Stable.Release)
	}
	out := stable.Value.Stack
	seen := map[string]bool{}
	for _, name := range applied.Value.Names() { // already evaluated with the revision
		seen[applied.Value.Services[name]] = true
	}
	add := func(hash string) {
		if s, ok := v.Specs.Get(hash); ok && !seen[hash] {
			seen[hash] = true
			out.Services = append(out.Services, s.Value.Service)
		}
	}
	for _, name := range stable.Value.Names() {
		add(stable.Value.Services[name])
	}
	for _, svc := range v.Services.Below(stack + "/") {
		add(svc.Value.Stable)
		if k := svc.Value.Kept; k != nil {
			add(k.Spec)
		}
	}
	return out, len(out.Services) > 0
}

// storeRelease returns the change that stores a release. New specs are added to the plan as
// separate items, because a large stack needs several log entries.
func (a *acceptance) storeRelease(r state.Release, spec *manifest.Stack) state.Item {
	for i := range spec.Services {
		h := manifest.Hash(&spec.Services[i])
		if !has(a.v.Specs, h) {
			a.plan.Items = append(a.plan.Items, state.Item{state.Set(h, state.Spec{
				Service:   spec.Services[i],
				Platforms: a.in.Platforms[state.ServiceKey(spec.Name, spec.Services[i].Name)],
			})})
		}
	}
	if h := manifest.Hash(r); !has(a.v.Releases, h) {
		return state.Item{state.Set(h, r)}
	}
	return nil
}

// recordPlatforms adds image platforms to specs that were stored without them.
func (a *acceptance) recordPlatforms(r state.Release, spec *manifest.Stack) {
	for i := range spec.Services {
		name := spec.Services[i].Name
		platforms := a.in.Platforms[state.ServiceKey(spec.Name, name)]
		if len(platforms) == 0 {
			continue
		}
		if e, ok := a.v.Specs.Get(r.Services[name]); ok && len(e.Value.Platforms) == 0 {
			e.Value.Platforms = platforms
			a.plan.Items = append(a.plan.Items, state.Item{state.Set(r.Services[name], e.Value)})
		}
	}
}

// checkFormat returns a reason if a stack uses a feature that some node does not support.
func (a *acceptance) checkFormat(spec *manifest.Stack) *state.Reason {
	if a.in.Format == 0 {
		return nil
	}
	who, key := unsupportedKey(spec, a.in.Format)
	if key == "" {
		return nil
	}
	return &state.Reason{
		ID: ReasonUpgrade,
		Message: fmt.Sprintf("%s uses %s, which an older gitopsd in the cluster does not support: "+
			"upgrade all nodes, then run `gitopsctl sync %s`", who, key, spec.Name),
	}
}

// unsupportedKey returns a key that needs a newer log format, and the stack or service that uses
// it.
func unsupportedKey(spec *manifest.Stack, format int) (who, key string) {
	type use struct {
		key  string
		used bool
	}
	first := func(since int, all ...use) string {
		if i := slices.IndexFunc(all, func(u use) bool { return u.used }); since > format && i >= 0 {
			return all[i].key
		}
		return ""
	}
	if key = first(3, use{"x-gitops: approval", spec.Approval}, use{
		"x-gitops: windows",
		len(spec.Windows) > 0,
	}, use{"x-gitops: hooks", spec.Hooks != nil}); key != "" {
		return spec.Name, key
	}
	for i := range spec.Services {
		s := &spec.Services[i]
		some := func(has func(manifest.Container) bool) bool { return slices.ContainsFunc(s.Containers, has) }
		key = cmp.Or(
			newerContainerKey(s, format),
			first(3, use{"x-gitops: rollout", len(s.Canary) > 0 || s.BlueGreen != nil ||
				s.RolloutDeadline > 0}, use{"x-gitops: stateful", s.Stateful},
				use{"x-gitops: schedule", s.Schedule != nil}, use{
					"x-gitops: job",
					s.JobLimit != manifest.JobLimit{},
				}, use{"x-gitops: autoscale", s.Autoscale != nil},
				use{"x-gitops: disruption", s.Disruption != manifest.Disruption{}}, use{
					"x-gitops: drain",
					len(s.Drain.Command) > 0,
				},
				use{"x-gitops: readiness", some(func(c manifest.Container) bool { return c.Readiness != nil })},
				use{"x-gitops: init", some(func(c manifest.Container) bool { return c.InitContainer })}),
			first(5, use{"x-gitops: route", len(s.Routes) > 0}),
			first(5, use{"x-gitops: backup", s.Backup != nil}),
			first(5, use{"sealed variables", some(manifest.HasSealedValues)}),
			first(5, use{"the read-only Docker API", s.UsesDockerAPI()}),
			first(5, use{"x-gitops: allow", s.Allow != nil}, use{"tokenSecret or caSecret", s.HasQueryAuth()},
				use{"driver: macvlan", slices.ContainsFunc(spec.Networks, isMacvlan)},
				use{"x-gitops: srv", len(s.SRV) > 0}),
			first(4, use{"x-gitops: stateful: partition", s.Partition > 0}, use{
				"x-gitops: autoscale: requests",
				s.Autoscale != nil &&
					slices.ContainsFunc(s.Autoscale.Metrics, func(m manifest.ScaleMetric) bool {
						return m.Resource == manifest.ResourceRequests
					}),
			},
				use{"depends_on between containers of one task", some(func(c manifest.Container) bool {
					return len(c.DependsOn) > 0
				})}),
			first(5, use{"x-gitops: shareData", s.ShareData}, use{"x-gitops: restartUnhealthy", s.KeepUnhealthy}))
		if key != "" {
			return s.Name, key
		}
	}
	return "", ""
}
