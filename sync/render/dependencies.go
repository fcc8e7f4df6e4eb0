package render

import (
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// orderWaves makes the stacks of each wave depend on those of the previous wave. If all of these are listed for other
// nodes, which may be off, the wave before them counts too.
func orderWaves(b *manifest.Bundle, plans []Plan, rendered, kept []*Rendering) {
	waves := map[string]int{}
	for i, r := range rendered {
		if wave := plans[i].Entry.Wave; wave != 0 {
			waves[r.Found.Name] = wave
		}
	}
	if len(waves) == 0 {
		return
	}
	members := map[int][]*Rendering{}
	for _, r := range kept {
		members[waves[r.Found.Name]] = append(members[waves[r.Found.Name]], r)
	}
	order := slices.Sorted(maps.Keys(members))
	for i := range b.Stacks {
		s := &b.Stacks[i]
		at, _ := slices.BinarySearch(order, waves[s.Name])
		for isAnchored := false; at > 0 && !isAnchored; at-- {
			isAnchored = awaitWave(s, members[order[at-1]])
		}
	}
}

// awaitWave makes a stack depend on the members of a wave. It reports whether one of them is awaited in any case.
func awaitWave(s *manifest.Stack, members []*Rendering) (isAnchored bool) {
	declared := s.DependsOn
	s.DependsOn = slices.Clone(declared)
	for _, r := range members {
		s.DependsOn = append(s.DependsOn, r.Found.Name)
		if !isListed(r) || r.listing.Node == s.Node || slices.Contains(declared, r.Found.Name) {
			isAnchored = true
			continue
		}
		if s.WaveNodes == nil {
			s.WaveNodes = map[string]string{}
		}
		s.WaveNodes[r.Found.Name] = r.listing.Node
	}
	slices.Sort(s.DependsOn)
	s.DependsOn = slices.Compact(s.DependsOn)
	return isAnchored
}

// checkDependencies warns about dependencies on unknown stacks, and removes the stacks of a cycle with an error.
func checkDependencies(b *manifest.Bundle) []manifest.Problem {
	found := map[string]bool{}
	for _, f := range b.Found {
		found[f.Name] = true
	}
	var out []manifest.Problem
	graph := map[string][]string{}
	for i := range b.Stacks {
		s := &b.Stacks[i]
		if len(s.DependsOn) > 0 {
			graph[s.Name] = s.DependsOn
		}
		for _, name := range s.DependsOn {
			if !found[name] {
				out = append(out, problemAt(manifest.Warn, "depends-on-unknown", s.Name, s.Origin("dependsOn"),
					"dependsOn: stack %q is not in this revision; this stack waits until another source deploys it",
					name))
			}
		}
	}
	cycle := manifest.Cycle(graph)
	if cycle == nil {
		return out
	}
	b.Stacks = slices.DeleteFunc(slices.Clone(b.Stacks), func(s manifest.Stack) bool {
		isInCycle := slices.Contains(cycle, s.Name)
		if isInCycle {
			out = append(out, problemAt(manifest.Error, "depends-on-circle", s.Name, s.Origin("dependsOn"),
				"dependency cycle between stacks: %s; remove a dependsOn entry or a wave", strings.Join(cycle, " -> ")))
		}
		return isInCycle
	})
	return out
}
