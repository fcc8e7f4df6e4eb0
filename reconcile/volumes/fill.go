package volumes

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/graph"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Filler is a container whose image may have the first files of a named volume.
type Filler struct {
	Spec      string // the hash of its service's spec
	Service   *manifest.Service
	Container *manifest.Container
	Path      string
	Digest    string // "" if none is known yet
}

// Fillers lists those of a task's release for a volume on its node. Dependencies come first, and otherwise the order is
// by name, so that it does not matter which task asks.
func Fillers(v *state.View, t *state.Task, volume string) (all []Filler) {
	stack := lookup.Stack(v, t.Stack)
	if stack.Applied == nil {
		return nil
	}
	release := v.ReleaseOfTask(stack, t)
	specOf := func(name string) string {
		if name == t.Service {
			return t.Spec
		}
		return release.Services[name]
	}
	fills := func(m manifest.Mount) bool {
		return m.Kind == manifest.MountVolume && m.Source == volume && !m.NoCopy && m.Subpath == ""
	}
	users := slices.DeleteFunc(slices.Clone(release.Names()), func(name string) bool {
		spec := v.ServiceSpec(specOf(name))
		return !lookup.HasMount(spec, fills) || name != t.Service && !startsOn(v, t, spec, specOf(name))
	})
	for _, name := range inDependencyOrder(users, func(name string) *manifest.Service { return v.ServiceSpec(specOf(name)) }) {
		hash := specOf(name)
		spec := v.ServiceSpec(hash)
		for _, c := range spec.StartOrder() {
			for _, m := range c.Mounts {
				if fills(m) {
					all = append(all, Filler{hash, spec, c, m.Target, images.PinOf(v, t.Stack, hash, c.Name)})
				}
			}
		}
	}
	return all
}

// startsOn reports whether another service of a task's stack is on its node, or has yet to get its first task.
func startsOn(v *state.View, t *state.Task, spec *manifest.Service, hash string) bool {
	key := state.ServiceKey(t.Stack, spec.Name)
	svc := lookup.Service(v, key)
	if svc.Bad == hash || spec.Schedule != nil {
		return false
	}
	isPlaced := false
	for _, other := range v.TasksOf(key) {
		if other.Value.Node == t.Node {
			return true
		}
		isPlaced = true
	}
	return !isPlaced && svc.Replicas(spec) > 0 && !svc.Reason.Is(catalog.ClassUnplaced)
}

// inDependencyOrder moves each of the sorted names behind those that it depends on, also through other services.
func inDependencyOrder(names []string, specOf func(string) *manifest.Service) (ordered []string) {
	dependencies := func(name string) (all []string) {
		for _, dep := range specOf(name).DependsOn {
			all = append(all, dep.Service)
		}
		return all
	}
	for len(names) > 0 {
		first := max(0, slices.IndexFunc(names, func(name string) bool {
			return !slices.ContainsFunc(graph.Reach(dependencies(name), dependencies), func(other string) bool {
				return slices.Contains(names, other)
			})
		}))
		ordered = append(ordered, names[first])
		names = slices.Concat(names[:first], names[first+1:])
	}
	return ordered
}
