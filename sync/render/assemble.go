package render

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// assemble builds the bundle. It drops the parts of other stacks, runs the checks across stacks, and sorts.
func (l *Loader) assemble(plans []Plan, rendered []*Rendering) *manifest.Bundle {
	b := &manifest.Bundle{
		Source: l.opts.Source, Revision: l.opts.Revision, Settings: l.settings.SourceSettings(),
		Blobs: map[string]manifest.BlobRef{},
	}
	if !l.hasBadSettings {
		b.SourceSettings = l.settings.Document()
	}
	kept, partNotices := WithoutParts(rendered)
	kept = l.dropUnselected(kept, plans, rendered)
	problems := append(l.sourceProblems(plans, rendered), partNotices...)
	kept = slices.Clone(kept)
	for i, r := range kept {
		kept[i] = l.failDecrypted(b, r)
	}
	kept = l.failNewcomers(kept)
	duplicates := l.findDuplicateNames(kept)
	linked, linkNotices := l.checkLinks(plans, kept)
	kept = append(kept, linked...)
	problems = append(problems, linkNotices...)
	slices.SortStableFunc(kept, func(a, b *Rendering) int {
		return cmp.Or(strings.Compare(a.Found.Name, b.Found.Name), strings.Compare(a.Found.Dir, b.Found.Dir))
	})
	b.Found, b.Stacks = slices.Grow(b.Found, len(kept)), slices.Grow(b.Stacks, len(kept))
	for _, r := range kept {
		found := r.Found
		if r.Stack == nil { // its entry may list files that have moved
			found.Files = slices.DeleteFunc(slices.Clone(found.Files), l.tree.IsAbsent)
		}
		b.Found = append(b.Found, found)
		b.Incomplete = b.Incomplete || r.isIncomplete
		if p, ok := duplicates[r]; ok {
			problems = append(problems, p)
		} else if !l.hasBadSettings { // without its settings, a stack's problems may be false
			problems = append(problems, r.Problems...)
			b.StoreReads = append(b.StoreReads, r.storeReads...)
			l.addStack(b, r)
		}
	}
	problems = append(problems, checkSharedProjects(b)...)
	problems = append(problems, checkJoinedNetworks(b)...)
	l.linkPods(b, kept)
	problems = append(problems, checkClaimsOfOtherStacks(b)...)
	problems = append(problems, checkSharedPorts(b)...)
	problems = append(problems, checkSharedVolumes(b)...)
	problems = append(problems, checkDataOfOtherStacks(b)...)
	problems = append(problems, checkTemplateServices(b)...)
	problems = append(problems, l.checkHiddenNodeVariables()...)
	problems = append(problems, l.checkBackupIncludes(b)...)
	orderWaves(b, plans, rendered, kept)
	problems = append(problems, checkDependencies(b)...)
	problems = append(problems, l.settings.AddAutomation(b, l.hostCluster(), func(file string) ([]byte, error) {
		return l.tree.Fork().Read(file)
	})...)
	problems = slices.Clone(l.filterProblems(b, problems))
	manifest.SortProblems(problems)
	b.Problems = slices.Compact(problems)
	return b
}

// addStack adds the stack of a rendering to the bundle, if it has one.
func (l *Loader) addStack(b *manifest.Bundle, r *Rendering) {
	if r.Stack == nil {
		return
	}
	b.Stacks = append(b.Stacks, copyStack(r.Stack))
	maps.Copy(b.Blobs, r.Blobs)
	b.Buildable = append(b.Buildable, r.buildable...)
	if len(l.settings.ImageUpdates)+len(l.settings.Promotions) > 0 {
		if b.Automation.EnvFiles == nil {
			b.Automation.EnvFiles = map[string][]string{}
		}
		b.Automation.EnvFiles[r.Found.Name] = r.EnvFiles
	}
	if len(r.FormerMounts) > 0 {
		if b.FormerMounts == nil {
			b.FormerMounts = map[string][]manifest.FormerMount{}
		}
		b.FormerMounts[r.Found.Name] = r.FormerMounts
	}
}

func (l *Loader) filterProblems(b *manifest.Bundle, problems []manifest.Problem) []manifest.Problem {
	for _, reader := range l.opts.Readers {
		if filter, ok := reader.(ProblemFilter); ok {
			problems = filter.FilterProblems(b, problems)
		}
	}
	return problems
}

// copyStack copies the parts of a stack that callers modify, which protects the cache. Maps stay shared.
func copyStack(s *manifest.Stack) manifest.Stack {
	out := *s
	out.Secrets = slices.Clone(s.Secrets)
	out.Networks = slices.Clone(s.Networks)
	out.Volumes = slices.Clone(s.Volumes)
	out.Services = slices.Clone(s.Services)
	for i := range out.Services {
		svc := &out.Services[i]
		svc.Containers = slices.Clone(svc.Containers)
		for j := range svc.Containers {
			c := &svc.Containers[j]
			c.Secrets, c.Mounts = slices.Clone(c.Secrets), slices.Clone(c.Mounts)
			c.Health, c.Probe, c.Readiness = clonePointer(c.Health), clonePointer(c.Probe), clonePointer(c.Readiness)
		}
	}
	return out
}

func clonePointer[T any](p *T) *T {
	if p == nil {
		return nil
	}
	return new(*p)
}
