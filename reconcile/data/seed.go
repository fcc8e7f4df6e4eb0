package data

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// SeedVersions returns the digests that a seed has had in the stored releases of its stack, newest first.
func SeedVersions(v *state.View, stack, source string) (digests []string) {
	s := lookup.Stack(v, stack)
	for _, o := range append([]state.Outcome{{Release: cmp.Or(s.Applied, &state.Applied{}).Release}}, s.History...) {
		release, _ := v.Rendered(o.Release)
		for i := range release.Services {
			if m := SeedOf(&release.Services[i], source); m != nil && !slices.Contains(digests, m.Digest) {
				digests = append(digests, m.Digest)
			}
		}
	}
	return digests
}

// SeedOf returns the mount in which a service has a path as a seed, or nil.
func SeedOf(spec *manifest.Service, source string) *manifest.Mount {
	for _, m := range matchingMounts(spec, func(m manifest.Mount) bool { return m.Seed && m.Source == source }) {
		return &m
	}
	return nil
}

// ReplacesSeed reports whether a work copy takes the place of a seed that a service has worked with. Its first task
// takes over the files that Git does not have.
func ReplacesSeed(v *state.View, service string, m manifest.Mount) bool {
	old := SeedOf(v.ServiceSpec(lookup.Service(v, service).Stable), m.Source)
	return m.Checkout && old != nil && old.Dir == m.Dir
}
