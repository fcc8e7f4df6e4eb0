package policy

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/open-policy-agent/opa/v1/ast"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the parts of a policy source that would have no effect.

// Unused returns an error with one line for each file or rule of the policy source that has no effect, or nil. A new
// policy is refused for it. [New] does not fail, because a policy that an earlier release accepted must stay in force.
func (e *Engine) Unused() error {
	unused := slices.Concat(e.opts.Source.Unread, e.deadRules)
	if len(unused) == 0 {
		return nil
	}
	return errors.New(strings.Join(unused, "\n"))
}

// maxUnread limits the files that one error names.
const maxUnread = 20

var settingsFiles = map[string]*regexp.Regexp{
	SettingsFile:   regexp.MustCompile(`(?i)^polic(y|ies)\.(ya?ml|json)$`),
	ExemptionsFile: regexp.MustCompile(`(?i)^exemptions?\.(ya?ml|json)$`),
	ImagesFile:     regexp.MustCompile(`(?i)^images\.(ya?ml|json)$`),
	RuntimeFile:    regexp.MustCompile(`(?i)^runtime\.(ya?ml|json)$`),
}

var (
	likeRego    = regexp.MustCompile(`(?i)^\.(rego|rgo|reg|reog|rgeo|regoo)$`)
	findingHead = regexp.MustCompile(`(?m)^(deny|warn)\b`)
	testHead    = regexp.MustCompile(`(?m)^test_`)
)

// findUnread describes the settings files in another directory or under a similar name, and the links to directories.
func findUnread(fsys fs.FS) (lines []string) {
	_ = fs.WalkDir(fsys, ".", func(name string, d fs.DirEntry, err error) error { // LoadModules has reported its errors
		switch {
		case err != nil || len(lines) == maxUnread:
			return fs.SkipAll
		case d.IsDir() && isSkipped(name):
			return fs.SkipDir
		case d.IsDir():
			return nil
		}
		if d.Type()&fs.ModeSymlink != 0 && !isSkipped(name) {
			if info, err := fs.Stat(fsys, name); err == nil && info.IsDir() {
				lines = append(lines, name+":1: links are not followed; replace it with the directory itself")
			}
		}
		if ext := path.Ext(name); ext != ".rego" && likeRego.MatchString(ext) {
			lines = append(lines, name+":1: this file is not read; end its name with .rego")
		}
		if strings.HasSuffix(name, "_test.rego") {
			if text, _ := readLimited(fsys, name, MaxModuleSize); findingHead.Match(text) && !testHead.Match(text) {
				lines = append(lines, name+":1: this file is read only for tests, and has none; remove _test from its name")
			}
		}
		for wanted, pattern := range settingsFiles {
			if name != wanted && pattern.MatchString(path.Base(name)) && describeForeign(fsys, name) == nil {
				lines = append(lines, describeUnread(name, wanted))
			}
		}
		return nil
	})
	return lines
}

func describeUnread(name, wanted string) string {
	if path.Dir(name) == "." {
		return fmt.Sprintf("%s:1: this file is not read; rename it to %s", name, wanted)
	}
	return fmt.Sprintf("%s:1: settings are read only from the top directory of the policy; move this file to %s, "+
		"or add the source with --path %s", name, wanted, manifest.ShellWord(path.Dir(name)))
}

// verdictName matches the names that other tools give to rules with findings.
var verdictName = regexp.MustCompile(`^(violations?|den(y|ied|ies)|warn(ings?)?|allow(ed)?)$|^(violation|deny|warn)_`)

// findDeadRules describes the custom rules that can never fire.
func findDeadRules(compiler *ast.Compiler) (lines []string) {
	isUsed := usedRules(compiler)
	for _, name := range slices.Sorted(maps.Keys(compiler.Modules)) {
		if !strings.HasPrefix(name, customPrefix) {
			continue
		}
		m := compiler.Modules[name]
		hasTitle := slices.ContainsFunc(m.Annotations, func(a *ast.Annotations) bool {
			return a.Scope == "package" && a.Title != ""
		})
		isIdle := hasTitle && !slices.ContainsFunc(m.Rules, func(r *ast.Rule) bool { return isUsed[r] })
		for _, r := range m.Rules {
			at := fmt.Sprintf("%s:%d: ", r.Location.File, r.Location.Row)
			hasFindings := verdictName.MatchString(headName(r)) || isIdle && r.Head.RuleKind() == ast.MultiValue
			if hasFindings && !isUsed[r] && len(r.Head.Args) == 0 {
				lines = append(lines, at+headName(r)+" is never evaluated; write `deny contains …` or `warn contains …`")
			}
			if gate := unknownGate(r); gate != "" {
				lines = append(lines, fmt.Sprintf("%sinput.gate is never %s; use %q or %q", at, gate, RevisionGate, PlanGate))
			}
			if ref := undefinedData(compiler, r); ref != "" {
				lines = append(lines, at+ref+" is never defined, because no data files are read; define it in a Rego file")
			}
		}
	}
	return lines
}

// usedRules returns the rules that a finding depends on.
func usedRules(compiler *ast.Compiler) map[*ast.Rule]bool {
	isUsed := map[*ast.Rule]bool{}
	var visit func(r *ast.Rule)
	visit = func(r *ast.Rule) {
		if r == nil || isUsed[r] {
			return
		}
		isUsed[r] = true
		visit(r.Else)
		for dependency := range compiler.Graph.Dependencies(r) {
			next, _ := dependency.(*ast.Rule)
			visit(next)
		}
	}
	for _, m := range compiler.Modules {
		for _, r := range m.Rules {
			if heads[headName(r)] != "" {
				visit(r)
			}
		}
	}
	return isUsed
}

// unknownGate returns a constant that a rule requires input.gate to equal, and that is no gate, or "".
func unknownGate(r *ast.Rule) (found string) {
	gate := ast.MustParseTerm("input.gate")
	ast.WalkExprs(r, func(e *ast.Expr) bool {
		if !e.IsEquality() || len(e.Operands()) != 2 || !slices.ContainsFunc(e.Operands(), gate.Equal) {
			return false
		}
		for _, operand := range e.Operands() {
			if text, isString := operand.Value.(ast.String); isString && Gate(text) != RevisionGate && Gate(text) != PlanGate {
				found = text.String()
			}
		}
		return false
	})
	return found
}

// undefinedData returns a reference of a rule to data that no rule provides, or "".
func undefinedData(compiler *ast.Compiler, r *ast.Rule) (found string) {
	ast.WalkRefs(r, func(ref ast.Ref) bool {
		isData := ref[0].Equal(ast.DefaultRootDocument)
		if isData && len(compiler.GetRulesDynamicWithOpts(ref.GroundPrefix(), ast.RulesOptions{})) == 0 {
			found = ref.GroundPrefix().String()
		}
		return false
	})
	return found
}
