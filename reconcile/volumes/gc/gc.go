// Package gc finds the stored objects and files that nothing refers to any more.
package gc

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/address"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Collect plans the deletion of unreferenced objects: releases, specs, former secrets, digests,
// networks, idle subnets, tasks and records of removed nodes, and the oldest events. It scans the
// whole state, so call it only when the leader is idle.
func Collect(v *state.View) plan.Plan {
	releases, specs := map[string]bool{}, map[string]bool{}
	keep := func(release string) {
		r, ok := v.Releases.Get(release)
		if !ok || releases[release] {
			return
		}
		releases[release] = true
		for _, name := range r.Value.Names() {
			specs[r.Value.Services[name]] = true
		}
	}
	for _, s := range v.Stacks.All() {
		for _, a := range []*state.Applied{s.Value.Applied, s.Value.Stable} {
			if a != nil {
				keep(a.Release)
			}
		}
		keep(s.Value.Outcome.Working)
		keep(s.Value.Wanted.Release) // it may be waiting at a gate
		for _, o := range s.Value.History {
			keep(o.Release)
			keep(o.Working)
		}
	}
	for _, s := range v.Services.All() {
		specs[s.Value.Target], specs[s.Value.Stable] = true, true
		specs[s.Value.FormerStable] = true
		if k := s.Value.Kept; k != nil {
			specs[k.Spec] = true
		}
	}
	type place struct{ node, network string }
	busy := map[place]bool{}
	for _, t := range v.Tasks.All() {
		specs[t.Value.Spec] = true
		keep(t.Value.Release)
		for _, n := range state.Keys(t.Value.Addrs) {
			busy[place{t.Value.Node, n}] = true
		}
	}
	nets, secrets := map[string]bool{}, formerRouteSecrets(v, releases, specs)
	for _, hash := range state.Keys(specs) {
		spec, _ := v.Specs.Get(hash)
		for _, at := range spec.Value.Service.Networks {
			nets[at.Network] = true
		}
		for i := range spec.Value.Service.Containers {
			for _, s := range spec.Value.Service.Containers[i].Secrets {
				key, _, _ := v.SecretOf(s)
				secrets[key] = true
			}
		}
	}
	for _, hash := range state.Keys(releases) { // no container mounts the certificate or user list of a route
		for _, s := range v.Releases.Ref(hash).Value.Stack.Secrets {
			secrets[s.Name] = true
		}
	}
	for name, e := range v.Stacks.All() {
		secrets[manifest.RememberedName(name)] = true
		if deployment.HasRotatedStable(&e.Value) { // no release has the value that `secret revert` needs
			for _, s := range lookup.Release(v, e.Value.Stable).Stack.Secrets {
				secrets[newestFormer(v, s.Name)] = true
			}
		}
	}
	for _, vol := range v.Volumes.All() { // a database that returns to Git needs the password that was generated for it
		secrets[manifest.RememberedName(vol.Value.Stack)] = true
	}
	var p plan.Plan
	deleteUnused(&p, v.Records, func(key string) bool {
		node, isOfNode := state.RecordNode(key)
		return isOfNode && !v.Nodes.Has(node)
	})
	// reported after the task was deleted
	deleteUnused(&p, v.Reports, func(key string) bool { return !v.Tasks.Has(key) })
	// services kept by prune: false are no longer decided
	deleteUnused(&p, v.Tasks, func(key string) bool {
		t, _ := v.Tasks.Get(key)
		return !v.Nodes.Has(t.Value.Node) && !lookup.Report(v, key).HasFinished()
	})
	deleteUnused(&p, v.Volumes, func(key string) bool { // a removed node never finishes a deletion
		e, _ := v.Volumes.Get(key)
		return e.Value.Removing != nil && !v.Nodes.Has(e.Value.Node)
	})
	collectCopyRecords(&p, v)
	p.Items = append(p.Items, machine.Collect(v)...)
	p.Items = append(p.Items, data.NewLocator(v, nodes.NewCache(v), nil).CollectPruned()...)
	deleteUnused(&p, v.Releases, func(key string) bool { return !releases[key] })
	deleteUnused(&p, v.Specs, func(key string) bool { return !specs[key] })
	deleteUnused(&p, v.Images, func(key string) bool { return len(key) < hashLen || !specs[key[:hashLen]] })
	deleteUnused(&p, v.Secrets, func(key string) bool {
		isDerived := strings.HasPrefix(key, state.FormerSecrets) || strings.HasPrefix(key, manifest.SealedPrefix)
		return isDerived && !secrets[key]
	})
	deleteUnused(&p, v.Networks, func(key string) bool { return !nets[key] })
	for name, e := range address.FormerAddresses.All(v) {
		if network, _, _ := strings.Cut(name, "/"); !nets[network] {
			p.Items = append(p.Items, state.Item{address.FormerAddresses.Delete(name, e.Version)})
		}
	}
	for name, n := range v.Networks.All() {
		next := n.Value
		next.Subnets = maps.Clone(next.Subnets)
		maps.DeleteFunc(next.Subnets, func(node, _ string) bool { return !busy[place{node, name}] })
		if nets[name] && len(next.Subnets) < len(n.Value.Subnets) {
			p.Items = append(p.Items, state.Item{state.Put(name, n.Version, next)})
		}
	}
	left := map[string]int{} // by pool
	for _, e := range v.Events.All() {
		left[e.Value.Pool()]++
	}
	deleteUnused(&p, v.Events, func(key string) bool {
		e, _ := v.Events.Get(key)
		left[e.Value.Pool()]--
		return left[e.Value.Pool()] >= state.KeepEvents
	})
	return p
}

// newestFormer returns the key of the value that a secret had before its current one, or "".
func newestFormer(v *state.View, name string) (key string) {
	var newest time.Time
	for former, e := range v.Secrets.Below(state.FormerSecret(name, "")) {
		if e.Value.SetAt.After(newest) {
			key = former
			newest = e.Value.SetAt
		}
	}
	return key
}

// formerRouteSecrets returns the keys that keep the releases' user lists and certificates once they are replaced.
func formerRouteSecrets(v *state.View, releases, specs map[string]bool) map[string]bool {
	used, keys := map[string]bool{}, map[string]bool{}
	for _, hash := range state.Keys(specs) {
		for _, r := range v.ServiceSpec(hash).Routes {
			used[r.BasicAuth], used[r.TLS.Certificate], used[r.TLS.Key] = true, true, true
		}
	}
	for _, hash := range state.Keys(releases) {
		stack := &v.Releases.Ref(hash).Value.Stack
		for _, name := range state.Keys(stack.AccessRules) {
			used[stack.AccessRules[name].BasicAuth] = true
		}
		for _, s := range stack.Secrets {
			if used[s.Name] {
				keys[state.FormerSecret(s.Name, s.Ref)] = true
			}
		}
	}
	return keys
}

// hashLen is the length of the spec hash that starts each image key.
const hashLen = 64

func deleteUnused[T state.Object](p *plan.Plan, t state.Table[T], unused func(key string) bool) {
	for key, e := range t.All() {
		if unused(key) {
			p.Items = append(p.Items, state.Item{state.Delete[T](key, e.Version)})
		}
	}
}

// Blobs returns the sorted digests of all files that stored specs use. Other blobs may be deleted.
func Blobs(v *state.View) []string {
	set := map[string]bool{}
	for _, s := range v.Specs.All() {
		for _, digest := range BlobsOf(&s.Value.Service) {
			set[digest] = true
		}
	}
	return state.Keys(set)
}

// BlobsOf returns the digests of a service's mounted files and seccomp profiles, possibly with
// duplicates.
func BlobsOf(s *manifest.Service) []string {
	var out []string
	for i := range s.Containers {
		c := &s.Containers[i]
		for _, m := range c.Mounts {
			out = append(out, m.Digest)
		}
		out = append(out, c.SeccompDigest())
		out = append(out, c.BuildBlobs()...)
	}
	return slices.DeleteFunc(out, func(digest string) bool { return digest == "" }) // mounts without content
}

// collectCopyRecords plans the deletion of the home records and pins whose volumes are gone.
func collectCopyRecords(p *plan.Plan, v *state.View) {
	for key, e := range state.VolumeHomes.All(v) {
		if nodes := data.RecordedCopies(v, key); len(nodes) <= 1 && len(data.AcceptedCopies(v, key, nodes)) == len(nodes) {
			p.Items = append(p.Items, state.Item{state.VolumeHomes.Delete(key, e.Version)})
		}
	}
	for stack, e := range state.FormerOwners.All(v) {
		if v.Stacks.Has(stack) && v.Stacks.Ref(stack).Value.Applied != nil || !volumes.HasVolumes(v, stack) {
			p.Items = append(p.Items, state.Item{state.FormerOwners.Delete(stack, e.Version)})
		}
	}
	for slot, e := range state.SlotPins.All(v) {
		if !v.Volumes.Has(e.Value) {
			p.Items = append(p.Items, state.Item{state.SlotPins.Delete(slot, e.Version)})
		}
	}
}
