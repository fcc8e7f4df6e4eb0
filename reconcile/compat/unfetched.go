package compat

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Release 0.1.0 mounted LFS pointers as they were, and directories without their submodules. The
// commit that it deployed keeps those files, so that an upgrade replaces no task.

var unfetchedNotice = manifest.Problem{
	Severity: manifest.Notice, Rule: mountKeptRule,
	Message: "an earlier version of gitopsd deployed this commit without its submodules and LFS objects; " +
		"the next commit mounts them",
}

// unfetchedTexts are parts of the notices that 0.1.0 stored for such entries. Current
// notices have the same rules, so only the text identifies them. Do not reword it.
var unfetchedTexts = []string{"this is a submodule, and", "this is a pointer of Git LFS"}

func isAboutFetching(p manifest.Problem) bool {
	return p.Rule == manifest.RuleTree+"lfs" || p.Rule == manifest.RuleTree+"submodule"
}

func showsUnfetchedFiles(p manifest.Problem) bool {
	contains := func(text string) bool { return strings.Contains(p.Message, text) }
	return p == unfetchedNotice || (isAboutFetching(p) && slices.ContainsFunc(unfetchedTexts, contains))
}

// keepUnfetchedFiles returns the bundle with the files that are deployed. It does not modify b.
func keepUnfetchedFiles(v *state.View, b *manifest.Bundle) *manifest.Bundle {
	src, _ := v.Sources.Get(b.Source)
	if src.Value.Accepted.Commit != b.Revision.Commit || !slices.ContainsFunc(src.Value.Problems, showsUnfetchedFiles) {
		return b
	}
	out := *b
	out.Stacks = slices.Clone(b.Stacks)
	// After a failed fetch the notice stays, because the next attempt may succeed.
	isAffected := slices.ContainsFunc(b.Problems, func(p manifest.Problem) bool {
		return p.Stack != "" && isAboutFetching(p)
	})
	for i := range out.Stacks {
		previous := &FindDeployed(v, out.Stacks[i].Name).Stack
		if services := withDeployedFiles(&out.Stacks[i], previous); services != nil {
			out.Stacks[i].Services, isAffected = services, true
			// The next commit may render the same stack. Losing this notice has it accepted again.
			out.Problems = append(slices.Clip(out.Problems), manifest.Problem{
				Severity: manifest.Notice, Rule: mountKeptRule, Stack: out.Stacks[i].Name,
				Message: "the mounted files stay as they were deployed until the next commit",
			})
		}
	}
	if isAffected && !slices.Contains(b.Problems, unfetchedNotice) {
		out.Problems = append([]manifest.Problem{unfetchedNotice}, out.Problems...)
	}
	return &out
}

// withDeployedFiles returns nil if no repository path has other content than before.
func withDeployedFiles(next, previous *manifest.Stack) []manifest.Service {
	services, differs := slices.Clone(next.Services), false
	for i, s := range services {
		was := previous.Service(s.Name)
		if was == nil {
			return nil
		}
		var former []manifest.FormerMount
		for _, old := range was.Containers {
			now := s.Container(old.Name)
			for _, m := range old.Mounts {
				hasOtherFiles := func(n manifest.Mount) bool {
					return n.Target == m.Target && n.Source == m.Source && n.Digest != m.Digest
				}
				if now != nil && m.Source != "" && slices.ContainsFunc(now.Mounts, hasOtherFiles) {
					former, differs = append(former, manifest.FormerMount{Container: old.Name, Mount: m}), true
				}
			}
		}
		services[i], _ = s.WithFormerMounts(former)
		services[i].Release = was.Release // hooks do not run again
	}
	if !differs {
		return nil
	}
	return services
}
