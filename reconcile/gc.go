package reconcile

import (
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Collect lists what nothing names any more: releases, specs, former secrets and digests of what neither runs nor is remembered as somewhere to go back to, networks that
// none of them is on, tasks of nodes that were removed, subnets of networks on nodes where no task is on them, and the oldest events. Its cost is that of the whole state: it is for quiet moments.
func Collect(v *state.View) Plan {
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
		keep(s.Value.Wanted.Release) // it may wait
		for _, o := range s.Value.History {
			keep(o.Release)
		}
	}
	for _, s := range v.Services.All() {
		specs[s.Value.Target], specs[s.Value.Stable] = true, true
		if k := s.Value.Kept; k != nil {
			specs[k.Spec] = true
		}
	}
	busy := map[place]bool{}
	for _, t := range v.Tasks.All() {
		specs[t.Value.Spec] = true
		for _, n := range state.Keys(t.Value.Addrs) {
			busy[place{t.Value.Node, n}] = true
		}
	}
	nets, secrets := map[string]bool{}, map[string]bool{}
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
	var p Plan
	drop(&p, v.Reports, func(key string) bool { return !has(v.Tasks, key) }) // told once more after the task was forgotten
	drop(&p, v.Tasks, func(key string) bool {                                // of services that Git does not name any more, and that stay
		t, _ := v.Tasks.Get(key)
		r, _ := v.Reports.Get(key)
		return !has(v.Nodes, t.Value.Node) && !over(r.Value)
	})
	drop(&p, v.Volumes, func(key string) bool { // that their node was to remove, and never will
		e, _ := v.Volumes.Get(key)
		return e.Value.Removing != nil && !has(v.Nodes, e.Value.Node)
	})
	drop(&p, v.Releases, func(key string) bool { return !releases[key] })
	drop(&p, v.Specs, func(key string) bool { return !specs[key] })
	drop(&p, v.Images, func(key string) bool { return len(key) < hashLen || !specs[key[:hashLen]] })
	drop(&p, v.Secrets, func(key string) bool { return strings.HasPrefix(key, state.FormerSecrets) && !secrets[key] })
	drop(&p, v.Networks, func(key string) bool { return !nets[key] })
	for name, n := range v.Networks.All() {
		next := n.Value
		next.Subnets = maps.Clone(next.Subnets)
		maps.DeleteFunc(next.Subnets, func(node, _ string) bool { return !busy[place{node, name}] })
		if nets[name] && len(next.Subnets) < len(n.Value.Subnets) {
			p.Items = append(p.Items, state.Item{state.Put(name, n.Version, next)})
		}
	}
	left := map[bool]int{true: -state.KeepEvents, false: -state.KeepEvents} // by whether a person did it
	for _, e := range v.Events.All() {
		left[e.Value.From != ""]++
	}
	drop(&p, v.Events, func(key string) bool {
		e, _ := v.Events.Get(key)
		left[e.Value.From != ""]--
		return left[e.Value.From != ""] >= 0
	})
	return p
}

// hashLen is the length of a hash in hex: what keys of images begin with.
const hashLen = 64

func drop[T state.Object](p *Plan, t state.Table[T], unused func(key string) bool) {
	for key, e := range t.All() {
		if unused(key) {
			p.Items = append(p.Items, state.Item{state.Delete[T](key, e.Version)})
		}
	}
}

// Blobs lists the digests of the files that kept releases mount or confine their containers with, sorted: the others may be removed.
func Blobs(v *state.View) []string {
	set := map[string]bool{}
	for _, s := range v.Specs.All() {
		for _, digest := range BlobsOf(&s.Value.Service) {
			set[digest] = true
		}
	}
	return state.Keys(set)
}

// BlobsOf lists the digests of the files that a service mounts or confines its containers with; some may be there twice.
func BlobsOf(s *manifest.Service) []string {
	var out []string
	for i := range s.Containers {
		c := &s.Containers[i]
		for _, m := range c.Mounts {
			out = append(out, m.Digest)
		}
		out = append(out, c.SeccompDigest())
	}
	return slices.DeleteFunc(out, func(digest string) bool { return digest == "" }) // of what is no content
}
