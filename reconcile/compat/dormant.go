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
func keepOlderKeysDormant(v *state.View, next *manifest.Stack, former []manifest.FormerMount) []manifest.Problem {
	e := v.Stacks.Ref(next.Name)
	if e == nil || !slices.ContainsFunc(e.Value.Wanted.Problems, showsDormantKeys) {
		return nil
	}
	previous := &FindDeployed(v, next.Name).Stack
	services := withoutDormantKeys(next, previous)
	if services == nil || replacesTasks(services, previous, former) {
		return nil
	}
	next.Services = services
	return []manifest.Problem{{
		Severity: manifest.Notice, Rule: dormantRule, Stack: next.Name, File: next.Origin("").File,
		Message: "an earlier version of gitopsd deployed this stack without post_start, pre_stop and " +
			"pull_policy: build; they take effect with the next commit that replaces tasks",
	}}
}

// withoutDormantKeys returns nil if there are no such keys, or if a service is new.
func withoutDormantKeys(next, previous *manifest.Stack) []manifest.Service {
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
	}
	if !found {
		return nil
	}
	return services
}
