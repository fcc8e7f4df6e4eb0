package render

import (
	"iter"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkDataOfOtherStacks warns about mounted directories that would contain another stack's data in a checkout.
func checkDataOfOtherStacks(b *manifest.Bundle) (problems []manifest.Problem) {
	dirs := map[string]string{}
	for _, found := range b.Found {
		dirs[found.Name] = found.Dir
	}
	problems = checkSplitData(b, dirs)
	type dataPath struct {
		stack *manifest.Stack
		name  string
	}
	below := map[string][]dataPath{} // by each directory of the repository that contains it
	for i := range b.Stacks {
		s := &b.Stacks[i]
		for _, m := range mountsOf(s) {
			if isData := m.Kind == manifest.MountData || m.Seed; isData && !m.ReadOnly {
				name := path.Join(dirs[s.Name], m.Source)
				for dir := name; dir != path.Dir(dir); dir = path.Dir(dir) {
					below[path.Dir(dir)] = append(below[path.Dir(dir)], dataPath{s, name})
				}
			}
		}
	}
	for i := 0; i < len(b.Stacks) && len(below) > 0; i++ {
		s := &b.Stacks[i]
		for c, m := range mountsOf(s) {
			if !m.Dir || m.Source == "" {
				continue
			}
			dir := path.Join(dirs[s.Name], m.Source)
			for _, d := range below[dir] {
				target := path.Join(m.Target, strings.TrimPrefix(d.name, dir+"/"))
				covers := func(o manifest.Mount) bool {
					return len(o.Target) > len(m.Target) && manifest.IsWithin(target, o.Target)
				}
				if d.stack != s && canMeet(d.stack, s) && !slices.ContainsFunc(c.Mounts, covers) {
					problems = append(problems, problemAt(manifest.Warn, manifest.RuleDataUnseen, s.Name,
						s.Origin(c.Name+".mounts["+m.Target+"]"), "%s does not show the data of stack %s, because each stack "+
							"keeps its own; share it through an external volume, or mount a directory without it", target, d.stack.Name))
					break
				}
			}
		}
	}
	return problems
}

func mountsOf(s *manifest.Stack) iter.Seq2[*manifest.Container, manifest.Mount] {
	return func(yield func(*manifest.Container, manifest.Mount) bool) {
		for i := range s.Services {
			for k := range s.Services[i].Containers {
				c := &s.Services[i].Containers[k]
				for _, m := range c.Mounts {
					if !yield(c, m) {
						return
					}
				}
			}
		}
	}
}
