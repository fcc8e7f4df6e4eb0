package render

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// StackSurvey is what a stack of a work tree needs from outside Git.
type StackSurvey struct {
	manifest.FoundStack
	// Stack is rendered with the local values, and with examples for the missing ones. It is meant
	// for policy evaluation, and is nil if there is an error among Problems.
	Stack    *manifest.Stack
	Problems []manifest.Problem

	// Local holds the env files that exist but that Git ignores. A variable is plain only if a field
	// that cannot be sealed uses it.
	Local        []manifest.VariableSet
	Missing      []MissingVariable
	MissingFiles []string // required env files that do not exist, as in [manifest.VariableScope]

	// SecretFiles has the repository path of each secret's ignored file, by the secret's name.
	SecretFiles map[string]string

	// Mounts lists the repository paths that its services mount, and NamedFiles the absent files in them that a
	// .gitignore names.
	Mounts     []MountedPath
	NamedFiles []string
	// DataPaths and EnvFiles are of all stacks: the writable mounts without committed files, and the files that are
	// read for variables.
	DataPaths, EnvFiles []string
}

// MountedPath is a path of the repository that a service mounts.
type MountedPath = stackvalues.MountedPath

// MissingVariable is a variable that has neither a value nor a default.
type MissingVariable struct {
	Name    string
	Pos     manifest.Pos
	Plain   bool   // a field that cannot be sealed uses it
	Example string // the value that the survey assumed
	File    string // the env file that it belongs to, if it is a key of a Secret or a ConfigMap
}

// ExampleProvider is implemented by a reader whose fields do not accept an arbitrary word.
type ExampleProvider interface {
	// ExampleValue returns a valid value for a missing variable. field is the one that the reader recorded in
	// Input.Values.Needs, if any. n differs for each variable of a stack.
	ExampleValue(variable, field string, n int) string
}

// Survey reports what each stack of a work tree needs from outside Git, and the problems that concern no single
// stack. It decrypts nothing.
func Survey(ctx context.Context, o Options) ([]StackSurvey, []manifest.Problem, error) {
	l, plans, err := Open(ctx, o)
	if err != nil {
		return nil, nil, err
	}
	rendered, err := l.SurveyAll(ctx, plans)
	if err != nil {
		return nil, nil, err
	}
	kept, _ := WithoutParts(rendered)
	kept = l.failNewcomers(kept)
	duplicates := l.findDuplicateNames(kept)
	var all manifest.Bundle
	for _, r := range kept {
		if r.Stack != nil {
			all.Stacks = append(all.Stacks, *r.Stack)
		}
	}
	var dataPaths, envFiles []string
	for _, r := range kept {
		envFiles = append(envFiles, r.Survey.EnvFiles...)
		for _, m := range r.Survey.Mounts {
			if m.IsWritable && !m.IsCommitted {
				dataPaths = append(dataPaths, m.Path)
			}
		}
	}
	var out []StackSurvey
	for _, r := range kept {
		s := *r.Survey
		s.DataPaths, s.EnvFiles = dataPaths, envFiles
		s.Problems = l.filterProblems(&all, slices.Clone(s.Problems))
		if p, ok := duplicates[r]; ok {
			s.Stack, s.Problems = nil, append(s.Problems, p)
		}
		out = append(out, s)
	}
	return out, l.sourceProblems(plans, rendered), nil
}

// LocalValues returns [StackSurvey.Local] of all stacks.
func LocalValues(ctx context.Context, o Options) ([]manifest.VariableSet, error) {
	stacks, _, err := Survey(ctx, o)
	var out []manifest.VariableSet
	for _, s := range stacks {
		out = append(out, s.Local...)
	}
	return out, err
}

// SurveyAll calls [Loader.SurveyStack] for each plan.
func (l *Loader) SurveyAll(ctx context.Context, plans []Plan) ([]*Rendering, error) {
	out := make([]*Rendering, len(plans))
	for i, p := range plans {
		var err error
		if out[i], err = l.SurveyStack(ctx, p); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// maxSurveyRounds bounds how often a stack is rendered. A value can reveal further needs.
const maxSurveyRounds = 6

// SurveyStack renders a stack repeatedly, each time supplying what the previous attempt lacked.
func (l *Loader) SurveyStack(ctx context.Context, p Plan) (*Rendering, error) {
	own, out := *l, &StackSurvey{}
	own.opts.SkipDecryption, own.opts.Vars = true, map[string]string{}
	maps.Copy(own.opts.Vars, l.opts.Vars)
	for round := 1; ; round++ {
		needs := stackvalues.NewNeeds()
		own.needs = needs
		r, err := own.render(ctx, p, l.tree.Fork())
		if err != nil {
			return nil, err
		}
		p.Name, out.FoundStack = r.Found.Name, r.Found // an example must not rename it
		local, err := l.readLocalValues(r.Found, needs)
		if err != nil {
			return nil, err
		}
		if len(local)+len(needs.Missing) == 0 || round == maxSurveyRounds {
			out.finish(r, needs)
			return r, nil
		}
		if len(local) > 0 {
			out.Local = append(out.Local, local...)
			own.sets = maps.Clone(l.sets)
			own.sets[p.Name] = slices.Concat(l.sets[p.Name], out.Local)
			continue
		}
		for _, name := range variables.SortedNames(needs.Missing) {
			example := exampleValue(l.readers[p.format], name, needs.Fields[name], len(out.Missing))
			own.opts.Vars[name] = example
			out.Missing = append(out.Missing,
				MissingVariable{Name: name, Pos: needs.Missing[name].Pos, Example: example})
		}
	}
}

func exampleValue(reader Reader, variable, field string, n int) string {
	if provider, ok := reader.(ExampleProvider); ok {
		return provider.ExampleValue(variable, field, n)
	}
	return "example" + strconv.Itoa(n)
}

func (s *StackSurvey) finish(r *Rendering, needs *stackvalues.Needs) {
	r.Survey, s.Stack, s.Problems = s, r.Stack, r.Problems
	s.SecretFiles = needs.SecretFiles
	s.Mounts, s.NamedFiles, s.EnvFiles = needs.Mounts, needs.NamedFiles, needs.EnvFiles
	for i := range s.Missing {
		s.Missing[i].Plain = needs.Fields[s.Missing[i].Name] != ""
	}
	for _, key := range slices.SortedFunc(maps.Keys(needs.Keys), func(a, b [2]string) int { return slices.Compare(a[:], b[:]) }) {
		s.Missing = append(s.Missing, MissingVariable{File: key[0], Name: key[1], Pos: needs.Keys[key]})
	}
	for _, set := range s.Local {
		isInterpolated := needs.ProjectFiles[path.Join(s.Dir, cmp.Or(set.File, ".env"))]
		for i, v := range set.Variables {
			set.Variables[i].Plain = isInterpolated && needs.Fields[v.Name] != ""
		}
	}
	for _, file := range slices.Sorted(maps.Keys(needs.Files)) {
		if needs.Files[file] {
			s.MissingFiles = append(s.MissingFiles, stackvalues.ScopeFile(s.Dir, file))
		}
	}
}

// readLocalValues parses the ignored env files that a stack lacked. A file for interpolation is returned alone,
// because the others may refer to it.
func (l *Loader) readLocalValues(stack manifest.FoundStack, needs *stackvalues.Needs) ([]manifest.VariableSet, error) {
	var out []manifest.VariableSet
	for _, file := range slices.Sorted(maps.Keys(needs.Files)) {
		data, err := l.tree.WithIgnored().Read(file)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, checkout.ErrOutside) {
			continue
		}
		list, _, parseErr := envfile.ParseSorted(file, data, needs.Values)
		if err := cmp.Or(err, parseErr); err != nil {
			return nil, err
		}
		for i := range list {
			list[i].Plain = true // until finish knows their uses
		}
		scope := manifest.VariableScope{
			Source: l.opts.Source, Stack: stack.Name, File: stackvalues.ScopeFile(stack.Dir, file),
		}
		out = append(out, manifest.VariableSet{VariableScope: scope, Variables: list})
		if needs.ProjectFiles[file] {
			return out[len(out)-1:], nil
		}
	}
	return out, nil
}
