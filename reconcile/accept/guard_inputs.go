package accept

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/compat"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds a stack whose services would start without an input that its deployed version did not lack.

// inputAdvice says, for each kind of input, what would happen and how to supply it. Each text takes the list of names.
var inputAdvice = []struct {
	kind   manifest.InputKind
	id     string
	format string
}{
	{manifest.InputVariable, catalog.InputMissing, "no value is stored for %s, so a service would get an empty one: " +
		"run `gitopsctl var import .` in the checkout, or write ${NAME:-} for an optional variable and $$ for a literal $"},
	{manifest.InputFile, catalog.InputMissing, "the commit lacks %s, so a service would get an empty directory in its " +
		"place: commit it, or if Git ignores it, run `gitopsctl var import .` in the checkout; " +
		"a trailing slash marks a directory"},
	{manifest.InputIgnored, catalog.InputMissing, "Git ignores %s, so a service would start without it: " +
		"run `gitopsctl var import .` in the checkout"},
	{manifest.InputSOPSKey, catalog.InputMissing, "the cluster cannot decrypt %s, so a service would get ciphertext: " +
		"encrypt it for `gitopsctl sops recipient`, or set keepEncrypted in gitops.yaml"},
	{manifest.InputDirectory, catalog.DataSourceMissing, "a read-only mount would be empty, because the commit has no " +
		"files at %s: correct the mount's path, commit the files, or if Git ignores them, " +
		"run `gitopsctl var import .` in the checkout"},
	{manifest.InputBuildEnv, catalog.InputMissing, "a build would lack %s, whose values are stored outside Git: " +
		"pass them under build.args or build.secrets, and list the file in .dockerignore"},
	{manifest.InputPlugin, catalog.InputMissing, "the volume driver %s is not enabled, so a service would get a local " +
		"directory in place of its data: install the plugin, and list it under volumePlugins in gitops.yaml"},
}

// checkMissingInputs holds each such stack.
func (a *acceptance) checkMissingInputs() (holds []hold) {
	for _, next := range a.changedStacks() {
		missing, stacks := a.missingInputs(next), []string{next.Name}
		if len(missing) == 0 {
			continue
		}
		for _, user := range data.UsersOf(next) {
			for _, old := range a.revision.Predecessors(user) {
				stacks = append(stacks, old.Stack)
			}
		}
		slices.Sort(stacks)
		stacks = slices.Compact(stacks)
		for _, name := range stacks {
			missing = slices.DeleteFunc(missing, func(input manifest.MissingInput) bool { return a.hasLacked(name, input) })
		}
		for _, advice := range inputAdvice {
			var names []string
			for _, input := range missing {
				if input.Kind == advice.kind {
					names = append(names, input.Name)
				}
			}
			if len(names) > 0 {
				why := plan.Reasonf(advice.id, advice.format, state.ListSome(names))
				holds = append(holds, hold{why: why, stacks: slices.Clone(stacks), isAboutInputs: true})
			}
		}
	}
	return holds
}

// hasLacked reports whether a stack was accepted without an input.
func (a *acceptance) hasLacked(name string, input manifest.MissingInput) bool {
	s := lookup.Stack(a.v, name)
	isFirstRendering := a.src.Reading < compat.InputsReading
	isUnrecorded := s.Applied != nil && isFirstRendering && input.Kind != manifest.InputDirectory
	if isUnrecorded || slices.Contains(s.Lacks, input) || a.isOnNode(name, input) {
		return true
	}
	if s.Applied == nil {
		return false
	}
	applied, _ := a.v.Rendered(s.Applied.Release) // its mounts show even what no release has recorded
	return slices.Contains(emptyMounts(&applied, []manifest.MissingInput{input}), input)
}

// isOnNode reports whether a node has an ignored file in a writable mount of a stack.
func (a *acceptance) isOnNode(stack string, input manifest.MissingInput) bool {
	if input.Kind != manifest.InputIgnored {
		return false
	}
	for _, written := range volumes.WrittenTo(a.v, stack) {
		if slices.Contains(written.Files, volumes.WrittenFileID(input.Name)) {
			return true
		}
	}
	return false
}

// missingInputs lists what a rendered stack would start without.
func (a *acceptance) missingInputs(next *manifest.Stack) (missing []manifest.MissingInput) {
	if a.found == nil {
		a.found = map[string]manifest.FoundStack{}
		for _, f := range a.in.Bundle.Found {
			a.found[f.Name] = f
		}
	}
	found := a.found[next.Name]
	for _, input := range found.Lacks {
		if input.Kind != manifest.InputFile {
			missing = append(missing, input)
		}
	}
	isFilled := func(input manifest.MissingInput) bool {
		return input.Kind == manifest.InputDirectory && slices.ContainsFunc(found.Filled, func(path string) bool {
			return path == "." || data.IsWithin(path, input.Name) || data.IsWithin(input.Name, path)
		})
	}
	return append(missing, slices.DeleteFunc(emptyMounts(next, found.Lacks), isFilled)...)
}

// emptyMounts lists the data mounts of a stack that stand for an input: the files among some inputs, and the read-only
// directories that no service of it can fill.
func emptyMounts(stack *manifest.Stack, inputs []manifest.MissingInput) (empty []manifest.MissingInput) {
	for i := range stack.Services {
		for _, m := range data.LocalMounts(stack, &stack.Services[i]) {
			if m.Kind != manifest.MountData {
				continue
			}
			input := manifest.MissingInput{Kind: manifest.InputFile, Name: m.Source}
			isFile := slices.Contains(inputs, input)
			if !isFile {
				input.Kind = manifest.InputDirectory
			}
			isMissing := isFile && !isGenerated(stack, &stack.Services[i], m) || !isFile && m.ReadOnly && !hasWriter(stack, m)
			if isMissing && !slices.Contains(empty, input) {
				empty = append(empty, input)
			}
		}
	}
	return empty
}

// isGenerated reports whether a service awaits another one that writes to a directory above a mounted file.
func isGenerated(stack *manifest.Stack, spec *manifest.Service, file manifest.Mount) bool {
	isAbove := func(m manifest.Mount) bool {
		return m.Kind == file.Kind && !m.ReadOnly && m.Source != file.Source && data.IsWithin(file.Source, m.Source)
	}
	return slices.ContainsFunc(spec.DependsOn, func(dep manifest.Dependency) bool {
		other := stack.Service(dep.Service)
		return dep.Condition != manifest.Started && other != nil && lookup.HasMount(other, isAbove)
	})
}

// hasWriter reports whether a service of the stack can fill a read-only mount, also through a directory that contains it.
func hasWriter(stack *manifest.Stack, m manifest.Mount) bool {
	m.ReadOnly = false
	read, _ := data.MountOf(stack, "", m)
	fills := func(other manifest.Mount) bool {
		written, isWritable := data.MountOf(stack, "", other)
		return isWritable && read.Overlaps(written)
	}
	return slices.ContainsFunc(stack.Services, func(s manifest.Service) bool {
		return slices.ContainsFunc(s.Containers, func(c manifest.Container) bool { return slices.ContainsFunc(c.AllMounts(), fills) })
	})
}
