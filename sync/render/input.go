package render

import (
	"cmp"
	"context"
	"maps"
	"path"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/settings"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Converter holds a stack while a reader builds it, and applies x-gitops to it.
type Converter = extension.Converter

// Input is everything that a reader may use for one stack.
type Input struct {
	Plan     Plan                  // a copy, which the default reader may change
	Tree     *Tree                 // the repository and the limits
	Base     string                // the source's path
	Settings settings.Scope        // gitops.yaml as it applies to this stack
	Report   *diag.Reporter        // collects the problems
	Values   *stackvalues.Resolver // reads env files, stored variables and SOPS files

	loader    *Loader
	rendering *Rendering
	converter *Converter // of the last call of NewStack
	resources resources
	storeKeys map[string][]manifest.Variable // of the paths that were read, by origin
}

func (l *Loader) newInput(ctx context.Context, p Plan, tree *Tree, r *Rendering) *Input {
	in := &Input{Plan: p, Tree: tree, Base: l.base, Settings: l.scope(p), loader: l, rendering: r}
	in.Report = diag.NewReporter(tree)
	in.Report.Stack = r.Found.Name
	values := stackvalues.NewResolver(in.Report, p.Dir)
	values.AgeKeys, values.OmitEncrypted = l.opts.Values.AgeKeys, l.opts.Values.OmitEncrypted
	values.Sealed.Disguise = l.disguise
	values.Commit = l.commit
	values.SkipDecryption, values.Needs = l.opts.SkipDecryption, l.needs
	if *cmp.Or(p.Entry.StrictVariables, &l.settings.StrictVariables) {
		values.UnsetLevel = manifest.Error
	}
	in.Values, in.resources, in.storeKeys = values, resources{Input: in, ctx: ctx}, map[string][]manifest.Variable{}
	return in
}

// NewStack starts a stack with the settings of gitops.yaml, and returns the converter that holds it in Out.
// extensions holds the top-level x-gitops of the files. Both arguments may be nil for a format without x-gitops.
func (in *Input) NewStack(doc extension.Document, extensions map[string]any) *Converter {
	c := extension.NewConverter(in.Report, doc, &manifest.Stack{
		Name: in.rendering.Found.Name, Dir: in.Plan.Dir, Files: in.Plan.Files,
		Origins:      map[string]manifest.Pos{"": {File: in.Plan.Files[0]}},
		SecretValues: map[string][]byte{},
	})
	c.Resources = &in.resources
	in.converter = c
	var own extension.Stack
	c.Decode(extensions, &own, "")
	in.Settings.Apply(c, &own)
	if e := &in.Plan.Entry; e.Format != "" && e.Format != in.loader.opts.Readers[0].Format().Name {
		for _, key := range e.IdleKeys() {
			in.Report.Add(manifest.Warn, "key-no-effect", in.Settings.Pos(), "", "%s has no effect with format %s; remove it",
				key, e.Format)
		}
	}
	return c
}

// DefaultName returns the name of a stack in a directory if nothing else names it. The name may be invalid.
func (in *Input) DefaultName(dir string) string { return in.loader.defaultName(dir) }

// Variables merges the variables of the commit and of gitops.yaml, the given stored ones and [Options.Vars]. Later ones
// win.
func (in *Input) Variables(stored map[string]string) map[string]string {
	all := map[string]string{}
	maps.Copy(all, in.loader.commit)
	for name, value := range in.Settings.Vars() {
		all[name] = in.loader.expandCommit(value)
	}
	maps.Copy(all, stored)
	maps.Copy(all, in.loader.opts.Vars)
	return all
}

// EnabledService returns [Options.EnabledService].
func (in *Input) EnabledService() string { return in.loader.opts.EnabledService }

// Profiles returns the profiles that gitops.yaml and [Options.Profiles] enable, sorted.
func (in *Input) Profiles() []string { return in.Settings.Profiles(in.loader.opts.Profiles) }

// HasListedFiles reports whether gitops.yaml or [Options.Files] selected the files, instead of Detect.
func (in *Input) HasListedFiles() bool { return len(in.Plan.Entry.Files)+len(in.loader.opts.Files) > 0 }

// SourceVariables returns the variables that the cluster stores for all stacks of the source, followed by those for
// the stack's node.
func (in *Input) SourceVariables() []manifest.VariableSet {
	sets := in.StackVariables("")
	if node := in.Plan.listing.Node; node != "" {
		sets = append(sets, in.storedVariables(manifest.VariableScope{Node: node}.Owner())...)
	}
	return sets
}

// StackVariables returns the variables that the cluster stores for one stack, followed by those from secret stores
// and generated Secrets. They override [Input.SourceVariables].
func (in *Input) StackVariables(stack string) []manifest.VariableSet {
	return append(in.applyStores(stack, in.storedVariables(stack)), in.generatedVariables(stack)...)
}

func (in *Input) storedVariables(owner string) []manifest.VariableSet {
	sets := in.loader.sets[owner]
	in.rendering.addCondition(func(l *Loader) bool {
		return len(sets)+len(l.sets[owner]) == 0 || reflect.DeepEqual(sets, l.sets[owner])
	})
	return sets
}

// FindDeployed returns the first deployed stack that matches, or the zero value. The cache keeps matches and calls
// it again in later loads.
func (in *Input) FindDeployed(matches func(manifest.DeployedStack) bool) manifest.DeployedStack {
	find := func(l *Loader) manifest.DeployedStack {
		if i := slices.IndexFunc(l.deployed(), matches); i >= 0 {
			return l.deployed()[i]
		}
		return manifest.DeployedStack{}
	}
	found := find(in.loader)
	in.rendering.addCondition(func(l *Loader) bool { return reflect.DeepEqual(found, find(l)) })
	return found
}

// defaultName falls back to a name that is refused later, so that only this stack fails.
func (l *Loader) defaultName(dir string) string { return cmp.Or(l.dirName(dir), path.Base(dir)) }

// dirName names a stack after its directory, or after the source if that is the root.
func (l *Loader) dirName(dir string) string {
	if dir != "." {
		return settings.NormalizeName(path.Base(dir))
	}
	return cmp.Or(settings.NormalizeName(l.opts.Source), settings.NormalizeName(path.Base(l.tree.Root)))
}

// IsUnpullable reports whether an image that the stack can build is known to be unavailable. Otherwise the image is
// listed in the bundle, for the cluster to look it up.
func (in *Input) IsUnpullable(b manifest.Buildable) bool {
	is := func(l *Loader) bool {
		return slices.Contains(l.opts.Values.Unpullable, b.Image) ||
			slices.ContainsFunc(l.deployed(), func(d manifest.DeployedStack) bool { return slices.Contains(d.Built, b.Image) })
	}
	was := is(in.loader)
	in.rendering.addCondition(func(l *Loader) bool { return is(l) == was })
	if !was {
		in.rendering.buildable = append(in.rendering.buildable, b)
	}
	return was
}
