package manifest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// This file finds the release whose values a renamed or moved one must take over.

// Succession says how a release continues an earlier one.
type Succession struct {
	Release    string
	Inherit    *Inheritance // nil if the release keeps the values that it has
	Lineage    string       // empty if it keeps its own
	Generation int
	Problem    Problem // its rule is empty if there is nothing to report
}

// releaseHolder is a release of any stack.
type releaseHolder struct {
	GeneratedRelease
	stack, key string
}

func (h releaseHolder) String() string { return "release " + h.key + " of stack " + h.stack }

// names lists what identifies a release besides its data.
func (h releaseHolder) names() (out []string) {
	for _, service := range h.Services {
		out = append(out, "service:"+h.stack+"/"+service)
	}
	for _, secret := range sortedKeys(h.Secrets) {
		out = append(out, "secret:"+secret)
	}
	return out
}

func intersect(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { return !slices.Contains(b, s) })
}

// predecessor is an earlier release that shares data or names with a rendered one.
type predecessor struct {
	releaseHolder
	data, names []string
	isLive      bool // it may continue beside the rendered one
}

// Follow compares the releases that a stack renders with the stored ones. stacks names those of the revision. A
// release inherits only from a single predecessor with the same chart. If other values may protect its data, it gets a
// problem with [RuleGeneratedLost], for which the revision waits.
func (s *GeneratedStore) Follow(stack string, rendered map[string]GeneratedRelease, stacks []string) (out []Succession) {
	for _, key := range sortedKeys(rendered) {
		if r := (releaseHolder{rendered[key], stack, key}); r.HasValues {
			if next, ok := s.follow(r, rendered, stacks); ok {
				out = append(out, next)
			}
		}
	}
	return out
}

func (s *GeneratedStore) follow(r releaseHolder, rendered map[string]GeneratedRelease, stacks []string) (Succession, bool) {
	memory := cmp.Or(s.Memories[r.stack], &GeneratedMemory{})
	own := releaseHolder{memory.Releases[r.key], r.stack, r.key}
	next := Succession{Release: r.key, Generation: own.Generation}
	if _, isDescribed := memory.Releases[r.key]; !isDescribed && memory.States[r.key] != nil {
		return next, false // an earlier version has deployed it
	}
	found := s.predecessors(r, own, rendered, stacks)
	if len(found) == 0 {
		if renames, _ := matchSecrets(own.Secrets, r.Secrets); own.Chart == r.Chart && hasRename(renames) {
			next.Inherit = &Inheritance{State: memory.States[r.key], Renames: renames}
			return next, true
		}
		if from := s.findUndescribed(r, rendered, stacks); from != "" && own.Chart == "" {
			next.Problem = s.lost(r, r.Data, "an earlier version has not recorded whether it was that of "+from)
		}
		return next, next.Problem.Rule != ""
	}
	best := found[0]
	for _, c := range found {
		next.Generation = max(next.Generation, c.Generation+1)
	}
	renames, missing := matchSecrets(best.Secrets, r.Secrets)
	switch {
	case best.Chart != r.Chart:
		next.Problem = s.lost(r, best.data, fmt.Sprintf("it was that of %s, with the chart %s", best, best.Chart))
	case best.isLive:
		next.Problem = s.lost(r, best.data, fmt.Sprintf("it is also that of %s", best))
	case len(found) > 1 && comparePredecessors(r, best, found[1]) == 0:
		next.Problem = s.lost(r, best.data, fmt.Sprintf("it was that of both %s and %s", best, found[1]))
	case own.HasValues && own.Lineage != best.Lineage && len(intersect(own.Data, r.Data)) > 0:
		next.Problem = s.lost(r, best.data, fmt.Sprintf("it was that of %s, and the release has other data too", best))
	default:
		next.Lineage = best.Lineage
		next.Inherit = &Inheritance{State: s.Memories[best.stack].States[best.key], Renames: renames}
		if len(missing) > 0 {
			next.Problem = s.lost(r, best.data, fmt.Sprintf("it has nothing in place of the Secret %s of %s", missing[0], best))
		}
		next.Problem = cmp.Or(next.Problem, Problem{
			Severity: Notice, Rule: RuleGeneratedFollows, Stack: r.stack,
			Message: fmt.Sprintf("release %s takes over the generated values of %s", r.key, best),
		})
	}
	return next, true
}

// predecessors returns the possible predecessors of r, the likeliest first. own is what is stored under its name.
func (s *GeneratedStore) predecessors(r, own releaseHolder, rendered map[string]GeneratedRelease, stacks []string) (out []predecessor) {
	for _, stack := range sortedKeys(s.Memories) {
		for _, key := range sortedKeys(s.Memories[stack].Releases) {
			c := predecessor{releaseHolder: releaseHolder{s.Memories[stack].Releases[key], stack, key}}
			if !c.HasValues || stack == r.stack && key == r.key {
				continue
			}
			c.data = intersect(c.Data, r.Data)
			if c.Chart == r.Chart {
				c.names = intersect(c.releaseHolder.names(), r.names())
			}
			now, isRendered := rendered[key]
			isListed := stack != r.stack && !c.IsRemoved && slices.Contains(stacks, stack)
			isKnown := own.HasValues && len(intersect(c.data, own.Data)) == len(c.data)
			isNewer := c.Lineage == own.Lineage && c.Generation > own.Generation
			hasVolume := slices.ContainsFunc(c.data, func(d string) bool { return !isHostPath(d) })
			switch {
			case len(c.data)+len(c.names) == 0, isKnown && !isNewer:
			case stack == r.stack && isRendered && (len(c.data) == 0 || len(intersect(c.data, now.Data)) > 0): // they share it
			case isListed && (!hasVolume || c.Chart != r.Chart || isKnown && !own.IsRemoved): // likewise
			default:
				c.isLive = isListed && key != r.key // with the same name, it moves between the stacks
				out = append(out, c)
			}
		}
	}
	all := slices.Clone(out)
	out = slices.DeleteFunc(out, func(c predecessor) bool {
		return slices.ContainsFunc(all, func(o predecessor) bool { return o.Lineage == c.Lineage && o.Generation > c.Generation })
	})
	slices.SortStableFunc(out, func(a, b predecessor) int { return comparePredecessors(r, a, b) })
	return out
}

func isHostPath(key string) bool { return strings.HasPrefix(key, DataKey(MountBind, "")) }

func comparePredecessors(r releaseHolder, a, b predecessor) int {
	sameChart := func(c predecessor) int {
		if c.Chart == r.Chart {
			return 1
		}
		return 0
	}
	return cmp.Or(len(b.data)-len(a.data), sameChart(b)-sameChart(a), b.Generation-a.Generation)
}

// findUndescribed returns a release with values that is gone and whose data is unknown, or "".
func (s *GeneratedStore) findUndescribed(r releaseHolder, rendered map[string]GeneratedRelease, stacks []string) string {
	for _, stack := range sortedKeys(s.Memories) {
		m := s.Memories[stack]
		for _, key := range sortedKeys(m.States) {
			_, isDescribed := m.Releases[key]
			_, isRendered := rendered[key]
			isGone := stack == r.stack && !isRendered || !slices.Contains(stacks, stack)
			if isGone && !isDescribed && HasRandomResults(m.States[key]) {
				return releaseHolder{stack: stack, key: key}.String()
			}
		}
	}
	return ""
}

// lost returns the problem of a release that gets data without its values, or none if the data does not exist.
func (s *GeneratedStore) lost(r releaseHolder, data []string, why string) Problem {
	at := slices.IndexFunc(data, func(key string) bool { return s.Data[key] })
	if at < 0 {
		return Problem{}
	}
	_, name, _ := strings.Cut(data[at], ":")
	return Problem{
		Severity: Warn, Rule: RuleGeneratedLost, Stack: r.stack,
		Message: fmt.Sprintf("release %s would use the data in %s with other generated values: %s; "+
			"copy those that it needs with `gitopsctl secret generated show` and `set`", r.key, name, why),
	}
}

// matchSecrets returns the new name of each earlier Secret of a chart, and those that have no counterpart.
func matchSecrets(before, after map[string]GeneratedSecret) (renames map[string]string, missing []string) {
	renames = map[string]string{}
	left := sortedKeys(after)
	nameOf := func(secret string) string { _, name, _ := strings.Cut(secret, "/"); return name }
	for _, isSame := range []func(old, now string) bool{
		func(old, now string) bool { return old == now },
		func(old, now string) bool { return nameOf(old) == nameOf(now) },
		func(old, now string) bool { return before[old].Template == after[now].Template },
	} {
		missing = nil
		for _, old := range sortedKeys(before) {
			if renames[old] != "" {
				continue
			}
			if at := slices.IndexFunc(left, func(now string) bool { return isSame(old, now) }); at >= 0 {
				renames[old] = left[at]
				left = slices.Delete(left, at, at+1)
			} else {
				missing = append(missing, old)
			}
		}
	}
	return renames, missing
}

func hasRename(renames map[string]string) bool {
	return slices.ContainsFunc(sortedKeys(renames), func(old string) bool { return renames[old] != old })
}
