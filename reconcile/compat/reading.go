package compat

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Reading numbers the ways in which releases have rendered files. A release that renders the same files to other
// services must raise it. See [state.Source.Reading].
const Reading = 7

// InputsReading is the first reading that has recorded each kind of input that a stack can lack.
const InputsReading = 7

// closedExposuresReading is the first reading in which private exposures need allowFrom.
const closedExposuresReading = 1

// KeepDeployed returns the bundle with the deployed version of each stack that only an upgrade of gitopsd would change.
// isFirst says that no leader of this release is known to have rendered the source. A stack stays so until the commit
// changes, or its rendering does because of a new value. KeepDeployed does not modify b.
func KeepDeployed(v *state.View, b *manifest.Bundle, isFirst bool) *manifest.Bundle {
	src, _ := v.Sources.Get(b.Source)
	if src.Value.Accepted.Commit != b.Revision.Commit {
		return b
	}
	isFirst = isFirst && src.Value.Reading < Reading
	out := b
	for _, found := range b.Found {
		e := v.Stacks.Ref(found.Name)
		if e == nil || e.Value.Source != b.Source || e.Value.Applied == nil {
			continue
		}
		old, held := &e.Value, ""
		if i := slices.IndexFunc(old.Wanted.Problems, isKeptNotice); i >= 0 {
			held = old.Wanted.Problems[i].Message
		} else if !isFirst || old.Wanted.Decision != state.DecisionAccepted || v.Releases.Ref(old.Wanted.Release) == nil {
			continue
		}
		i := slices.IndexFunc(b.Stacks, func(s manifest.Stack) bool { return s.Name == found.Name })
		deployed := FindDeployed(v, found.Name).Stack
		notice := manifest.Problem{Severity: manifest.Notice, Rule: manifest.RuleKept, Stack: found.Name, Message: keptText}
		if !PredatesReading(v, old) {
			notice.Message = correctedText
		}
		if i >= 0 { // otherwise it fails to render, and the notice only says that the comparison is still due
			notice.Message += " (rendering " + manifest.Hash(&b.Stacks[i])[:12] + ")"
			isChanged := !isFirst && strings.HasSuffix(held, ")") && held != notice.Message
			if isChanged || manifest.Hash(b.Stacks[i].Services) == manifest.Hash(deployed.Services) {
				continue
			}
		}
		if out == b {
			own := *b
			out, own.Stacks = &own, slices.Clone(b.Stacks)
		}
		out.Problems = append([]manifest.Problem{notice}, out.Problems...)
		if i >= 0 {
			next := &b.Stacks[i]
			deployed.Origins, deployed.Exposed, deployed.Dir, deployed.Files = next.Origins, next.Exposed, next.Dir, next.Files
			out.Stacks[i] = deployed
		}
	}
	return out
}

const keptText = "this version of gitopsd reads the stack's files differently; it stays as deployed until the next commit " +
	"or a change of its values, and `gitopsctl plan .` shows what will change"

// correctedText is keptText for a stack that does not predate closedExposuresReading.
const correctedText = "after an upgrade, " + keptText

func isKeptNotice(p manifest.Problem) bool { return p.Rule == manifest.RuleKept }

// PredatesReading reports whether an earlier release may have deployed what a stack exposes.
func PredatesReading(v *state.View, s *state.Stack) bool {
	src, _ := v.Sources.Get(s.Source)
	return src.Value.Reading < closedExposuresReading || slices.ContainsFunc(s.Wanted.Problems, func(p manifest.Problem) bool {
		return isKeptNotice(p) && !strings.HasPrefix(p.Message, correctedText) || p.Rule == manifest.RuleExposed
	})
}
