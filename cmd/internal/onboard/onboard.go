// Package onboard works out what an existing Compose repository needs to be deployed: a gitops.yaml,
// policy exemptions, and the values that are not in Git. It reads a work tree and writes nothing.
package onboard

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/sync/compose"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Directory holds the files that a user reviews and then discards.
const Directory = "gitops-init"

const settingsFile = "gitops.yaml"

// File is a file to write, relative to the source's path.
type File struct {
	Name    string `json:"name"`
	Content string `json:"content"`
}

// Result is the outcome of [Inspect].
type Result struct {
	Files      []File                `json:"files"`
	Stacks     []manifest.FoundStack `json:"stacks"`
	Nodes      []string              `json:"nodes,omitempty"` // those of the proposed gitops.yaml
	Disabled   int                   `json:"disabled"`        // entries of gitops.yaml that are commented out
	Exemptions int                   `json:"exemptions"`
	Values     int                   `json:"values"`             // variables, env files and secrets to store
	Problems   []manifest.Problem    `json:"problems,omitempty"` // those that remain with all of that
}

// Inspect surveys a work tree. It proposes a gitops.yaml unless the tree or the options have one. nodes are the
// names of the machines, if the user has given them.
func Inspect(ctx context.Context, o compose.Options, now time.Time, nodes ...string) (*Result, error) {
	r := &Result{Nodes: nodes}
	survey := compose.Survey
	_, err := os.Lstat(filepath.Join(o.Root, o.Path, settingsFile))
	if errors.Is(err, fs.ErrNotExist) && o.Settings == nil {
		survey = r.proposeAndSurvey
	} else if len(nodes) > 0 {
		return nil, errors.New("--node has no effect with an existing gitops.yaml; list the stacks under nodes: there")
	}
	stacks, problems, err := survey(ctx, o)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(problems, func(p manifest.Problem) bool { return p.Severity == manifest.Error }); i >= 0 {
		return nil, errors.New(problems[i].String())
	}
	denials, err := findDenials(ctx, stacks, now)
	if err != nil {
		return nil, err
	}
	for i := range stacks {
		r.Stacks, problems = append(r.Stacks, stacks[i].FoundStack), append(problems, withoutExampleErrors(o.Root, &stacks[i])...)
		if stacks[i].Stack == nil {
			problems = append(problems, notEvaluated(o.Root, &stacks[i]))
		}
	}
	problems = slices.Concat(problems, findMissingSubnets(stacks))
	manifest.SortProblems(problems)
	updates := proposeUpdates(stacks)
	if len(r.Files) > 0 {
		r.Files[0].Content = proposeIncludes(r.Files[0].Content, stacks) + updates
		updates = ""
	}
	docker := proposeForDockerWriters(stacks, updates)
	values := valueList{source: o.Source, base: o.Path}
	values.addShared(stacks)
	for i := range stacks {
		values.addStack(&stacks[i])
	}
	r.Problems, r.Exemptions, r.Values = problems, len(denials), values.count
	r.Files = append(r.Files, File{Directory + "/" + policy.ExemptionsFile, exemptionsText(denials) + docker.exemptions},
		File{Directory + "/values.txt", valuesHeader + values.text.String()})
	if grants := grantsText(stacks); grants != "" {
		r.Files = append(r.Files, File{Directory + "/" + policy.SettingsFile, grants})
	}
	r.Files = append(r.Files, docker.files...)
	return r, nil
}

// proposeAndSurvey adds a gitops.yaml to the result, and surveys its stacks.
func (r *Result) proposeAndSurvey(ctx context.Context, o compose.Options) ([]compose.StackSurvey, []manifest.Problem, error) {
	entries, err := compose.Propose(ctx, o)
	if err != nil {
		return nil, nil, err
	}
	var others otherEntries
	if len(o.Readers) > 1 {
		if others, err = proposeOtherFormats(o, entries); err != nil {
			return nil, nil, err
		}
	}
	if len(entries)+len(others) == 0 {
		return nil, nil, errors.New("no Compose file found, and no manifest or chart; run init in the repository that holds them")
	}
	others.amendDisabled(ctx, o)
	named := r.Nodes
	entries, nodes, err := r.proposeNodes(o, entries)
	if err != nil {
		return nil, nil, err
	}
	o.Settings = []byte(settingsText(entries, others.text()) + nodes)
	stacks, problems, err := compose.Survey(ctx, o)
	for others.amend(stacks, os.DirFS(o.Root)) {
		o.Settings = []byte(settingsText(entries, others.text()) + nodes)
		stacks, problems, err = compose.Survey(ctx, o)
	}
	if err != nil {
		return nil, nil, err
	}
	listed, err := withoutDiscovered(ctx, o, entries, others.text(), nodes, stacks)
	if err != nil {
		return nil, nil, err
	}
	if len(listed) < len(entries) { // problems refer to the lines of gitops.yaml
		o.Settings = []byte(settingsText(listed, others.text()) + nodes)
		stacks, problems, err = compose.Survey(ctx, o)
	}
	r.Files = append(r.Files, File{settingsFile, string(o.Settings)})
	if nodes == "" && len(named) == 0 {
		problems = append(problems, suggestNodes(entries, stacks)...)
	}
	isEnabled := func(e compose.ProposedStack) bool { return e.Disabled == "" }
	r.Disabled = others.countDisabled() + len(slices.DeleteFunc(entries, isEnabled))
	return stacks, slices.Concat(problems, r.Problems, findUnassigned(stacks, named)), err
}

// withoutDiscovered drops the entries that have no settings, if discovery finds the same stacks without them.
func withoutDiscovered(
	ctx context.Context, o compose.Options, entries []compose.ProposedStack, otherFormats, nodes string,
	want []compose.StackSurvey,
) ([]compose.ProposedStack, error) {
	entriesAt := map[string]int{}
	for _, e := range entries {
		entriesAt[e.Path]++
	}
	isPlain := func(e compose.ProposedStack) bool { // enabling a variant would hide its directory from discovery
		return e.Name+e.Disabled == "" && len(e.Files)+len(e.EnvFiles) == 0 && entriesAt[e.Path] == 1
	}
	o.Settings = []byte(settingsText(slices.DeleteFunc(slices.Clone(entries), isPlain), otherFormats) + nodes)
	discovered, _, err := compose.Survey(ctx, o)
	isFound := map[[2]string]bool{}
	for i := range discovered {
		isFound[[2]string{discovered[i].Name, discovered[i].Dir}] = true
	}
	isMissed := map[string]bool{} // by directory
	for i := range want {
		isMissed[want[i].Dir] = isMissed[want[i].Dir] || !isFound[[2]string{want[i].Name, want[i].Dir}]
	}
	return slices.DeleteFunc(slices.Clone(entries), func(e compose.ProposedStack) bool {
		return isPlain(e) && !isMissed[path.Join(o.Path, e.Path)]
	}), err
}

func notEvaluated(root string, s *compose.StackSurvey) manifest.Problem {
	hint := "fix its errors"
	if len(s.Missing) > 0 {
		hint += ", or pass its missing variables with --var (examples were used)"
	}
	if len(s.Missing) > 0 && !manifest.HasErrors(withoutExampleErrors(root, s)) {
		var flags []string
		for _, v := range s.Missing {
			flags = append(flags, "--var "+v.Name+"=VALUE")
		}
		hint = "pass " + strings.Join(flags, " ")
	}
	return manifest.Problem{
		Severity: manifest.Warn, Rule: "init-incomplete", Stack: s.Name,
		Message: fmt.Sprintf("policy was not evaluated for this stack; %s, and run init again with --force", hint),
	}
}

// findDenials returns the errors of the default policy, grouped by the exemption that covers them.
func findDenials(ctx context.Context, stacks []compose.StackSurvey, now time.Time) ([][]policy.Finding, error) {
	engine, err := policy.New(ctx, policy.Options{})
	if err != nil {
		return nil, err
	}
	var groups [][]policy.Finding
	index := map[[3]string]int{}
	for i := range stacks {
		if stacks[i].Stack == nil {
			continue
		}
		hardened, _ := policy.Harden(*stacks[i].Stack, policy.Defaults{})
		verdict, err := engine.Review(ctx, policy.Input{Gate: policy.RevisionGate, Stack: hardened, Now: now})
		if err != nil {
			return nil, err
		}
		for _, f := range verdict.Findings {
			if f.Severity != manifest.Error {
				continue
			}
			key := [3]string{f.Rule, f.Stack, f.Service}
			if _, ok := index[key]; !ok {
				index[key], groups = len(groups), append(groups, nil)
			}
			groups[index[key]] = append(groups[index[key]], f)
		}
	}
	return groups, nil
}
