package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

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
}

// MissingVariable is a variable that has neither a value nor a default.
type MissingVariable struct {
	Name    string
	Pos     manifest.Pos
	Plain   bool   // a field that cannot be sealed uses it
	Example string // the value that the survey assumed
}

// needs collects the outside values of a stack during a survey. Its methods accept a nil receiver.
type needs struct {
	fields       map[string]string   // by variable, a field that cannot be sealed and uses it
	derived      map[string][]string // by variable of a project's env file, those that it refers to
	missing      map[string]lack
	files        map[string]bool   // absent env files, and whether they are required
	projectFiles map[string]bool   // env files used for interpolation
	values       map[string]string // for interpolation
}

func newNeeds() *needs {
	return &needs{
		fields: map[string]string{}, derived: map[string][]string{}, missing: map[string]lack{},
		files: map[string]bool{}, projectFiles: map[string]bool{},
	}
}

func (n *needs) addUses(u *unit, value *yaml.Node, keys []string) {
	if n == nil || isSealable(keys) {
		return
	}
	field := keys[min(2, len(keys)-1)]
	x := expander{vars: newVariables(u.vars.values), text: value.Value, observe: func(name, _ string) {
		n.markPlain(name, field)
	}}
	_, _ = x.run(value.Value)                                    // the scan reports the error
	if len(keys) == 5 && field == "build" && keys[3] == "args" { // a name without a value takes the variable
		if isNull(value) {
			n.markPlain(keys[4], field)
		} else if keys[4] == "[]" {
			n.markPlain(value.Value, field)
		}
	}
}

func (n *needs) markPlain(name, field string) {
	isNew := n.fields[name] == ""
	if isNew || field == "ports" || field == "volumes" { // these constrain the example most
		n.fields[name] = field
	}
	if isNew {
		for _, used := range n.derived[name] {
			n.markPlain(used, field)
		}
	}
}

func (n *needs) addProjectFile(file string, list []assignment) {
	if n == nil {
		return
	}
	n.projectFiles[file] = true
	for _, a := range list {
		n.derived[a.name] = a.uses
	}
}

func (n *needs) addMissing(vars *variables) {
	if n != nil {
		maps.Copy(n.missing, vars.unset)
		maps.Copy(n.missing, vars.missing)
	}
}

// exampleValue returns a value that is valid in a field. n keeps ports and addresses distinct.
func exampleValue(name, field string, n int) string {
	switch field {
	case "ports", "expose":
		if !strings.Contains(name, "PORT") && (strings.Contains(name, "IP") || strings.Contains(name, "ADDR")) {
			return "127.0.0.1"
		}
		return strconv.Itoa(20000 + n)
	case "volumes", "devices", "working_dir", "driver_opts":
		return "/srv/" + strings.ToLower(name)
	case "dns", "extra_hosts":
		return fmt.Sprintf("192.0.2.%d", 1+n%250)
	case "restart":
		return "always"
	case "mem_limit", "mem_reservation", "shm_size":
		return "1g"
	case "deploy", "scale", "cpus", "user", "group_add":
		return "1"
	}
	return "example" + strconv.Itoa(n)
}

// Survey reports what each stack of a work tree needs from outside Git, and the problems that concern
// no single stack. It decrypts nothing.
func Survey(ctx context.Context, o Options) ([]StackSurvey, []manifest.Problem, error) {
	l, plans, err := planStacks(ctx, o)
	if err != nil {
		return nil, nil, err
	}
	rendered, err := l.surveyAll(ctx, plans)
	if err != nil {
		return nil, nil, err
	}
	kept, _ := withoutParts(rendered)
	twice := sameNames(kept)
	var out []StackSurvey
	for _, r := range kept {
		if p, ok := twice[r]; ok {
			r.survey.Stack, r.survey.Problems = nil, append(r.survey.Problems, p)
		}
		out = append(out, *r.survey)
	}
	unused := l.skippedNotices(l.unusedFiles(plans, rendered))
	return out, slices.Concat(l.problems, unused, ignoredNotice(l.ignoredByDiscovery())), nil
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

func (l *loading) surveyAll(ctx context.Context, plans []plan) ([]*rendering, error) {
	out := make([]*rendering, len(plans))
	for i, p := range plans {
		var err error
		if out[i], err = l.survey(ctx, p); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// maxSurveyRounds bounds how often a stack is rendered. A value can reveal further needs.
const maxSurveyRounds = 6

// survey renders a stack repeatedly, each time supplying what the previous attempt lacked.
func (l *loading) survey(ctx context.Context, p plan) (*rendering, error) {
	own, out := *l, &StackSurvey{}
	own.opts.SkipDecryption, own.opts.Vars = true, map[string]string{}
	maps.Copy(own.opts.Vars, l.opts.Vars)
	for round := 1; ; round++ {
		own.needs = newNeeds()
		r, err := own.fresh(ctx, p)
		if err != nil {
			return nil, err
		}
		p.name, out.FoundStack = r.found.Name, r.found // an example must not rename it
		local, err := own.readLocal(r)
		if err != nil {
			return nil, err
		}
		if len(local)+len(own.needs.missing) == 0 || round == maxSurveyRounds {
			out.finish(r, own.needs)
			return r, nil
		}
		if len(local) > 0 {
			out.Local = append(out.Local, local...)
			own.sets = map[string][]manifest.VariableSet{
				"": l.sets[""], p.name: slices.Concat(l.sets[p.name], out.Local),
			}
			continue
		}
		for _, name := range sortedLacks(own.needs.missing) {
			example := exampleValue(name, own.needs.fields[name], len(out.Missing))
			own.opts.Vars[name] = example
			out.Missing = append(out.Missing,
				MissingVariable{Name: name, Pos: own.needs.missing[name].pos, Example: example})
		}
	}
}

func (s *StackSurvey) finish(r *rendering, n *needs) {
	r.survey, s.Stack, s.Problems = s, r.stack, withPublicRules(r.problems)
	for i := range s.Missing {
		s.Missing[i].Plain = n.fields[s.Missing[i].Name] != ""
	}
	for _, set := range s.Local {
		isInterpolated := n.projectFiles[path.Join(s.Dir, cmp.Or(set.File, ".env"))]
		for i, v := range set.Variables {
			set.Variables[i].Plain = isInterpolated && n.fields[v.Name] != ""
		}
	}
	for _, file := range sortedKeys(n.files) {
		if n.files[file] {
			s.MissingFiles = append(s.MissingFiles, scopeFile(s.Dir, file))
		}
	}
}

// readLocal parses the ignored env files that a rendering lacked. A project's own file comes alone,
// because the others may refer to it.
func (l *loading) readLocal(r *rendering) ([]manifest.VariableSet, error) {
	var out []manifest.VariableSet
	for _, file := range sortedKeys(l.needs.files) {
		data, err := l.withIgnored().read(file)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errOutside) {
			continue
		}
		scope := manifest.VariableScope{Source: l.opts.Source, Stack: r.found.Name, File: scopeFile(r.found.Dir, file)}
		variables, _, parseErr := ParseEnvFile(file, data, l.needs.values)
		if err := cmp.Or(err, parseErr); err != nil {
			return nil, err
		}
		for i := range variables {
			variables[i].Plain = true // until finish knows their uses
		}
		out = append(out, manifest.VariableSet{VariableScope: scope, Variables: variables})
		if l.needs.projectFiles[file] {
			return out[len(out)-1:], nil
		}
	}
	return out, nil
}
