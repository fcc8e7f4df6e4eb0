package reconcile

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Earlier versions ignored post_start, pre_stop and pull_policy: build. In a stack that they
// deployed, these keys stay dormant until a commit replaces tasks anyway.

const dormantRule = "key-dormant"

// ignoredKeyNotices start the notices that the released version stored for these keys. Their rule
// covers other keys too, so only the text identifies them. Do not reword it.
var ignoredKeyNotices = []string{"post_start ", "pre_stop ", "pull_policy: build "}

func showsDormantKeys(p manifest.Problem) bool {
	startsWith := func(prefix string) bool { return strings.HasPrefix(p.Message, prefix) }
	return p.Rule == dormantRule || (p.Rule == "key-no-effect" && slices.ContainsFunc(ignoredKeyNotices, startsWith))
}

// IgnoresComposeFile reports whether a notice marks a stack that was deployed without COMPOSE_FILE.
// The released version stored it under a rule that covers other keys too, so only its first word
// identifies it. The renderer repeats that word for as long as it ignores the setting.
func IgnoresComposeFile(p manifest.Problem) bool {
	return p.Rule == "key-no-effect" && strings.HasPrefix(p.Message, "COMPOSE_FILE ")
}

// WithDeferralNotices adds the earlier notices that keep formerly ignored settings inactive. They must
// outlast a failed rendering or a policy denial, or the next accepted revision would replace tasks.
func WithDeferralNotices(problems, earlier []manifest.Problem) []manifest.Problem {
	for _, p := range earlier {
		defersLogs := p.Rule == logDriverPendingRule || ignoredLogDriver.MatchString(p.Message)
		defersFiles := IgnoresComposeFile(p) && !slices.ContainsFunc(problems, IgnoresComposeFile)
		isDeferral := showsDormantKeys(p) || defersLogs || defersFiles
		if isDeferral && !slices.Contains(problems, p) {
			problems = append(problems, p)
		}
	}
	return problems
}

// keepKeysDormant returns the bundle without dormant keys. It does not modify b.
func keepKeysDormant(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	out := b
	for i := range b.Stacks {
		next := &b.Stacks[i]
		e := v.Stacks.Ref(next.Name)
		if e == nil || !slices.ContainsFunc(e.Value.Wanted.Problems, showsDormantKeys) {
			continue
		}
		services := withoutDormantKeys(next, lastRendering(v, &e.Value), b.FormerMounts[next.Name])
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
			if old := containerOf(was, c.Name); old != nil && c.IsBuilt() {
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

// newerContainerKey returns a container key of the service that the log format lacks, or "".
func newerContainerKey(s *manifest.Service, format int) string {
	for i := 0; format < state.RecordsFormat && i < len(s.Containers); i++ {
		switch c := &s.Containers[i]; {
		case c.IsBuilt():
			return "build"
		case len(c.PostStart)+len(c.PreStop) > 0:
			return "post_start or pre_stop"
		case len(c.Joins()) > 0 || c.SharesIPC:
			return "volumes_from or a shared pid or ipc namespace"
		case len(c.CDIDevices) > 0:
			return "a CDI device"
		case c.ReloadSignal != "":
			return "x-gitops: reload"
		}
	}
	return ""
}
