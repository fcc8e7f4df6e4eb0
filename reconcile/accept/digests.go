package accept

import (
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the digests of a refresh in the releases that follow it. Package images has the rules.

// withDigests returns a bundle whose stacks have their refreshed digests. It does not modify b.
func withDigests(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	return compat.EditStacks(b, func(next *manifest.Stack) []manifest.Problem {
		*next = images.Carry(v, next)
		return nil
	})
}

func withoutDigests(b *manifest.Bundle) *manifest.Bundle {
	return compat.EditStacks(b, func(next *manifest.Stack) []manifest.Problem {
		*next = next.AsInGit()
		return nil
	})
}

// StoreVariant returns the hash of a stack that has other digests than a stored release, and the changes that store it.
func StoreVariant(v *state.View, stack *manifest.Stack, of string) (string, state.Item) {
	release := ReleaseOf(stack)
	hash := manifest.Hash(release)
	if v.Releases.Has(hash) {
		return hash, nil
	}
	platforms := map[string][]string{}
	for _, name := range release.Names() {
		original, _ := v.Specs.Get(lookup.ReleaseByHash(v, of).Services[name])
		platforms[state.ServiceKey(stack.Name, name)] = original.Value.Platforms
	}
	return hash, append(StoreSpecs(v, stack, platforms), state.Set(hash, release))
}

// SetWanted replaces the stored release that a stack wants by a variant with other digests.
func SetWanted(v *state.View, s *state.Stack, variant *manifest.Stack) state.Item {
	hash, item := StoreVariant(v, variant, s.Wanted.Release)
	if hash != s.Wanted.Release && s.Wanted.Trigger.Kind == state.TriggerImage {
		s.Wanted.Trigger = state.Trigger{}
	}
	s.Wanted.Release = hash
	return item
}

// UpdateWanted gives a release that has waited at its gate the digests of the refreshes since.
func UpdateWanted(v *state.View, s *state.Stack) state.Item {
	wanted, isStored := v.Rendered(s.Wanted.Release)
	if !isStored {
		return nil
	}
	images.Remember(v, s)
	return SetWanted(v, s, new(images.Carry(v, &wanted)))
}

// keepApproval extends the approval of a waiting release to one that differs only in refreshed digests.
func (a *acceptance) keepApproval(old, next *state.Stack, spec *manifest.Stack) {
	isApproved := old.Approved != "" && old.Approved == old.Wanted.Release
	if isApproved && spec != nil && images.IsRenderingOf(a.v, spec, lookup.ReleaseByHash(a.v, old.Approved)) {
		next.Approved = next.Wanted.Release
	}
}

// withMovedTags marks the images that are named after a Git tag that has moved.
func withMovedTags(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	if src, _ := v.Sources.Get(b.Source); !src.Value.FollowsTags() {
		return b
	}
	tagged := map[string][]string{}
	for _, found := range b.Found {
		tagged[found.Name] = found.TaggedImages
	}
	return compat.EditStacks(b, func(next *manifest.Stack) []manifest.Problem {
		images.MarkMovedTags(v, next, b.Revision, tagged[next.Name])
		return nil
	})
}
