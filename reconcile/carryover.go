package reconcile

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/compat"
	"github.com/gitopsd/gitopsd/reconcile/internal/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const seedChangedRule = "seed-changed"

// CarryOver adapts a freshly rendered bundle to the deployed stacks, so that a newer renderer alone
// changes none of them, and adds notices about changes that have no effect. The format is the newest
// log format that all nodes read; 0 means that of this build. CarryOver is idempotent and does not
// modify b.
func CarryOver(v *state.View, b *manifest.Bundle, format int) *manifest.Bundle {
	b = keepWorkCopies(v, b)
	plain, changed := compat.WithoutWrites(v, b, format)
	return compat.RestoreWrites(v, adaptStacks(v, compat.AdaptBundle(v, plain, format), format), b, changed, format)
}

func adaptStacks(v *state.View, b *manifest.Bundle, format int) *manifest.Bundle {
	out, cloned := *b, false
	var notices []manifest.Problem
	for i := range b.Stacks {
		former := b.FormerMounts[b.Stacks[i].Name]
		if !compat.MayAdapt(&b.Stacks[i], former) && !slices.ContainsFunc(b.Stacks[i].Services, hasSeeds) {
			continue
		}
		if !cloned {
			out.Stacks, cloned = slices.Clone(b.Stacks), true
		}
		next := &out.Stacks[i]
		deployed := compat.FindDeployed(v, next.Name)
		notices = append(notices, compat.AdaptStack(next, deployed, former, format)...)
		if deployed.IsKnown {
			notices = append(notices, seedNotices(next, &deployed.Stack, deployed.Problems)...)
		}
	}
	if !cloned {
		return b
	}
	if len(notices) > 0 {
		out.Problems = slices.Concat(b.Problems, notices)
		manifest.SortProblems(out.Problems)
		out.Problems = slices.Compact(out.Problems)
	}
	return &out
}

// KeepDeployed keeps the stacks of a carried-over bundle as they are deployed, if only an upgrade of gitopsd makes them
// render differently. isFirst is set for a leader's first rendering of the source.
func KeepDeployed(v *state.View, b *manifest.Bundle, isFirst bool) *manifest.Bundle {
	return compat.KeepDeployed(v, b, isFirst)
}

// PredatesReading reports whether an earlier release may have deployed what a stack exposes.
func PredatesReading(v *state.View, s *state.Stack) bool { return compat.PredatesReading(v, s) }

// IgnoresComposeFile reports whether a notice marks a stack that was deployed without COMPOSE_FILE.
func IgnoresComposeFile(p manifest.Problem) bool { return compat.IgnoresComposeFile(p) }

// UnreadOrigin returns the origin that a [manifest.RuleStoreUnread] problem is about. Clients up to 0.3.0 send no
// subject.
func UnreadOrigin(p manifest.Problem) string {
	return cmp.Or(p.Subject, sentence.StoreOrigin(p.Message))
}

// WithDeferralNotices adds the earlier notices that keep formerly ignored settings inactive.
func WithDeferralNotices(problems, earlier []manifest.Problem) []manifest.Problem {
	return compat.WithDeferralNotices(problems, earlier)
}

func hasSeeds(s manifest.Service) bool {
	return slices.ContainsFunc(s.Containers, func(c manifest.Container) bool {
		return slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool { return m.Seed })
	})
}

// seedNotices returns a notice for each seed whose files changed. It stays until the stack changes again.
func seedNotices(next, previous *manifest.Stack, reported []manifest.Problem) (notices []manifest.Problem) {
	for i := range next.Services {
		was := previous.Service(next.Services[i].Name)
		if was == nil {
			continue
		}
		for container, target := range manifest.ChangedSeeds(was, &next.Services[i]) {
			pos := next.Origin(container + ".mounts[" + target + "]")
			notices = append(notices, manifest.Problem{
				Severity: manifest.Notice, Rule: seedChangedRule, Stack: next.Name, Service: container,
				File: pos.File, Line: pos.Line,
				Message: "the seed of " + target + " changed, which has no effect on existing copies; " +
					"edit the copy, or remove x-gitops seed to follow the repository's files",
			})
		}
	}
	earlier := slices.DeleteFunc(slices.Clone(reported), func(p manifest.Problem) bool {
		return p.Rule != seedChangedRule
	})
	if len(earlier) > 0 && manifest.Hash(next) == manifest.Hash(previous) {
		notices = append(notices, earlier...)
	}
	return notices
}
