package render

import (
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// orderWaves makes the stacks of each wave depend on those of the previous wave.
func orderWaves(b *manifest.Bundle, plans []Plan, rendered []*Rendering) {
	waves := map[string]int{}
	for i, r := range rendered {
		if wave := plans[i].Entry.Wave; wave != 0 {
			waves[r.Found.Name] = wave
		}
	}
	if len(waves) == 0 {
		return
	}
	members := map[int][]string{}
	for _, f := range b.Found {
		members[waves[f.Name]] = append(members[waves[f.Name]], f.Name)
	}
	order := slices.Sorted(maps.Keys(members))
	for i := range b.Stacks {
		s := &b.Stacks[i]
		if at, _ := slices.BinarySearch(order, waves[s.Name]); at > 0 {
			s.DependsOn = slices.Concat(s.DependsOn, members[order[at-1]])
			slices.Sort(s.DependsOn)
			s.DependsOn = slices.Compact(s.DependsOn)
		}
	}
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
	b.Stacks = slices.DeleteFunc(b.Stacks, func(s manifest.Stack) bool {
		isInCycle := slices.Contains(cycle, s.Name)
		if isInCycle {
			out = append(out, problemAt(manifest.Error, "depends-on-circle", s.Name, s.Origin("dependsOn"),
				"dependency cycle between stacks: %s; remove a dependsOn entry or a wave", strings.Join(cycle, " -> ")))
		}
		return isInCycle
	})
	return out
}
