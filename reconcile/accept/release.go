package accept

import (
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file converts between rendered stacks and the releases and specs in the Raft log.

// ReleaseOf converts a rendered stack to a release, replacing services by their hashes.
func ReleaseOf(spec *manifest.Stack) state.Release {
	r := state.Release{Stack: *spec, Services: make(map[string]string, len(spec.Services))}
	r.Stack.Services = nil
	for i := range spec.Services {
		r.Services[spec.Services[i].Name] = manifest.Hash(&spec.Services[i])
	}
	return r
}

// storeRelease returns the change that stores a release. New specs are added to the plan as
// separate items, because a large stack needs several log entries.
func (a *acceptance) storeRelease(r state.Release, spec *manifest.Stack) state.Item {
	for _, c := range StoreSpecs(a.v, spec, a.in.Platforms) {
		a.plan.Items = append(a.plan.Items, state.Item{c})
	}
	if h := manifest.Hash(r); !a.v.Releases.Has(h) {
		return state.Item{state.Set(h, r)}
	}
	return nil
}

// StoreSpecs returns the changes that store the new specs of a stack. platforms is by service key.
func StoreSpecs(v *state.View, stack *manifest.Stack, platforms map[string][]string) (item state.Item) {
	for _, user := range data.UsersOf(stack) {
		if hash := manifest.Hash(user.Spec); !v.Specs.Has(hash) {
			item = append(item, state.Set(hash, state.Spec{Service: *user.Spec, Platforms: platforms[user.Key()]}))
		}
	}
	return item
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
	who, key := compat.UnsupportedKey(spec, a.in.Format)
	if key == "" {
		return nil
	}
	return new(plan.Reasonf(catalog.StackUpgrade, "%s uses %s, which an older gitopsd in the cluster does not support: "+
		"upgrade all nodes, then run `gitopsctl sync %s`", who, key, spec.Name))
}
