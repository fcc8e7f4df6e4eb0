package reconcile

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// sensitiveFormat is the first log format that has manifest.Service.Sensitive.
const sensitiveFormat = 5

const (
	seedChangedRule = "seed-changed"
	mountKeptRule   = "mount-kept"
)

// CarryOver adapts a freshly rendered bundle to the deployed stacks, so that a newer renderer alone
// changes none of them, and adds notices about changes that have no effect. The format is the newest
// log format that all nodes read; 0 means that of this build. CarryOver is idempotent and does not
// modify b.
func CarryOver(v *state.View, b *manifest.Bundle, format int) *manifest.Bundle {
	c := carrier{view: v, canMark: format == 0 || format >= sensitiveFormat}
	b = keepKeysDormant(v, keepUnfetchedFiles(v, b))
	out, cloned := *b, false
	for i := range b.Stacks {
		former := b.FormerMounts[b.Stacks[i].Name]
		if len(former) == 0 && !slices.ContainsFunc(b.Stacks[i].Services, hasMarksOrSeeds) {
			continue
		}
		if !cloned {
			out.Stacks, cloned = slices.Clone(b.Stacks), true
		}
		c.adapt(&out.Stacks[i], former)
	}
	if !cloned {
		return b
	}
	if len(c.notices) > 0 {
		out.Problems = slices.Concat(b.Problems, c.notices)
		manifest.SortProblems(out.Problems)
		out.Problems = slices.Compact(out.Problems)
	}
	return &out
}

func hasMarks(s manifest.Service) bool { return len(s.Sensitive) > 0 }

func hasMarksOrSeeds(s manifest.Service) bool {
	return hasMarks(s) || s.ShipsLogs() || slices.ContainsFunc(s.Containers, func(c manifest.Container) bool {
		return slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool { return m.Seed })
	})
}

// carrier holds the state of one call of CarryOver.
type carrier struct {
	view    *state.View
	canMark bool // the log accepts manifest.Service.Sensitive
	notices []manifest.Problem
}

func (c *carrier) adapt(next *manifest.Stack, former []manifest.FormerMount) {
	entry, _ := c.view.Stacks.Get(next.Name)
	stored := entry.Value
	// The wanted release comes first: a stack that was rolled back must not be retried.
	previous, known := Rendered(c.view, stored.Wanted.Release)
	if !known && stored.Applied != nil {
		previous, known = Rendered(c.view, stored.Applied.Release)
	}
	if known && len(former) > 0 {
		c.keepFormerMounts(next, &previous, former)
	}
	c.deferLogSinks(next, &previous, stored.Wanted.Problems)
	predatesMarks := known && !slices.ContainsFunc(previous.Services, hasMarks)
	if slices.ContainsFunc(next.Services, hasMarks) && (predatesMarks || !c.canMark) {
		unmarked := *next
		unmarked.Services = slices.Clone(next.Services)
		for i := range unmarked.Services {
			unmarked.Services[i].Sensitive = nil
		}
		if !c.canMark || manifest.Hash(&unmarked) == manifest.Hash(&previous) {
			*next = unmarked
		}
	}
	if known {
		c.reportSeeds(next, &previous, stored.Wanted.Problems)
	}
}

// keepFormerMounts restores the former mounts unless a service that has one is replaced anyway. All
// services switch together, because they may share the directory.
func (c *carrier) keepFormerMounts(next, previous *manifest.Stack, former []manifest.FormerMount) {
	services := make([]manifest.Service, len(next.Services))
	for i := range next.Services {
		var affected bool
		if services[i], affected = next.Services[i].WithFormerMounts(former); !affected {
			continue
		}
		was := previous.Service(services[i].Name)
		if was == nil || manifest.EffectOf(was, &services[i]) == manifest.Replace {
			return
		}
	}
	next.Services = services
	for _, f := range former {
		c.notice(next, mountKeptRule, f.Container, f.Mount.Target, "the mount at %s stays as an earlier version "+
			"of gitopsd deployed it; it is updated by the next commit that replaces the service's tasks")
	}
}

// reportSeeds adds a notice for each seed whose files changed. It stays until the stack changes again.
func (c *carrier) reportSeeds(next, previous *manifest.Stack, reported []manifest.Problem) {
	for i := range next.Services {
		was := previous.Service(next.Services[i].Name)
		if was == nil {
			continue
		}
		for container, target := range manifest.ChangedSeeds(was, &next.Services[i]) {
			c.notice(next, seedChangedRule, container, target, "the seed of %s changed, which has no effect on "+
				"existing copies; edit the copy, or remove x-gitops seed to mount the repository's files read-only")
		}
	}
	earlier := slices.DeleteFunc(slices.Clone(reported), func(p manifest.Problem) bool {
		return p.Rule != seedChangedRule
	})
	if len(earlier) > 0 && manifest.Hash(next) == manifest.Hash(previous) {
		c.notices = append(c.notices, earlier...)
	}
}

// notice reports on a mount. The format takes the mount's target.
func (c *carrier) notice(stack *manifest.Stack, rule, container, target, format string) {
	pos := stack.Origin(container + ".mounts[" + target + "]")
	c.notices = append(c.notices, manifest.Problem{
		Severity: manifest.Notice, Rule: rule, Stack: stack.Name, Service: container,
		File: pos.File, Line: pos.Line, Message: fmt.Sprintf(format, target),
	})
}
