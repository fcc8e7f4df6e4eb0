package compat

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Release 0.1.0 ignored post_start, pre_stop and pull_policy: build. In a stack that it
// deployed, these keys stay dormant until a commit replaces tasks anyway.

const dormantRule = "key-dormant"

// ignoredKeyNotices start the notices that 0.1.0 stored for these keys. Their rule
// covers other keys too, so only the text identifies them. Do not reword it.
var ignoredKeyNotices = []string{"post_start ", "pre_stop ", "pull_policy: build "}

func showsDormantKeys(p manifest.Problem) bool {
	startsWith := func(prefix string) bool { return strings.HasPrefix(p.Message, prefix) }
	return p.Rule == dormantRule || (p.Rule == "key-no-effect" && slices.ContainsFunc(ignoredKeyNotices, startsWith))
}

// keepOlderKeysDormant handles the keys that 0.1.0 ignored.
func keepOlderKeysDormant(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	out := b
	for i := range b.Stacks {
		next := &b.Stacks[i]
		e := v.Stacks.Ref(next.Name)
		if e == nil || !slices.ContainsFunc(e.Value.Wanted.Problems, showsDormantKeys) {
			continue
		}
		services := withoutDormantKeys(next, &FindDeployed(v, next.Name).Stack, b.FormerMounts[next.Name])
		if services == nil {
			continue
		}
		if out == b {
			out = new(*b)
			out.Stacks, out.Problems = slices.Clone(b.Stacks), slices.Clone(b.Problems)
		}
		out.Stacks[i].Services = services
		out.Problems = append(out.Problems, manifest.Problem{
			Severity: manifest.Notice, Rule: dormantRule, Stack: next.Name, File: next.Origin("").File,
			Message: "an earlier version of gitopsd deployed this stack without post_start, pre_stop and " +
				"pull_policy: build; they take effect with the next commit that replaces tasks",
		})
		manifest.SortProblems(out.Problems)
	}
	return out
}

// withoutDormantKeys returns nil if there are no such keys, or if tasks are replaced without them too.
func withoutDormantKeys(next, previous *manifest.Stack, former []manifest.FormerMount) []manifest.Service {
	services, found := slices.Clone(next.Services), false
	for i := range services {
		s, was := &services[i], previous.Service(services[i].Name)
		if was == nil {
			return nil
		}
		s.Containers, s.Release = slices.Clone(s.Containers), was.Release
		for k := range s.Containers {
			c := &s.Containers[k]
			found = found || len(c.PostStart)+len(c.PreStop)+len(c.Builds) > 0
			if old := was.Container(c.Name); old != nil && c.IsBuilt() {
				c.Image, c.PullPolicy = c.Builds[len(c.Builds)-1].Tag, old.PullPolicy
			}
			c.PostStart, c.PreStop, c.Builds = nil, nil, nil
		}
		withFormer, _ := s.WithFormerMounts(former)
		if min(manifest.EffectOf(was, s), manifest.EffectOf(was, &withFormer)) == manifest.Replace {
			return nil
		}
	}
	if !found {
		return nil
	}
	return services
}
