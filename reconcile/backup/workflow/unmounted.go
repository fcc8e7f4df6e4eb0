package workflow

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file warns in a plan if data would go to a node that lacks its repository. A directory is another one on each node.

// missingRepositories lists, on a node, the directories of repositories in which it finds none.
const missingRepositories state.Records[[]string] = "missing-repositories"

const (
	missingRepositoriesName = "current"
	ruleRepositoryMissing   = "plan.repository-missing"
)

func init() { state.Declare(missingRepositories) }

// SurveyRepositories returns the change that records which repositories a node of a cluster lacks. lacks reports
// whether a directory certainly has none.
func SurveyRepositories(v *state.View, node string, lacks func(dir string) bool) []state.Item {
	var missing []string
	for _, e := range volumes.Repositories.All(v) {
		if dir := e.Value.URL; v.Nodes.Len() > 1 && strings.HasPrefix(dir, "/") && lacks(dir) {
			missing = append(missing, dir)
		}
	}
	records := missingRepositories.OnNode(node)
	switch e, _ := records.Get(v, missingRepositoriesName); {
	case slices.Equal(e.Value, missing):
		return nil
	case len(missing) == 0:
		return []state.Item{{records.Delete(missingRepositoriesName, e.Version)}}
	default:
		return []state.Item{{records.Put(missingRepositoriesName, e.Version, missing)}}
	}
}

// PlanWarnings returns what a plan says about backups.
func PlanWarnings(v *state.View, b *manifest.Bundle, steps []plan.Step) []manifest.Problem {
	warnings := LapseWarnings(v, b)
	for i := range b.Stacks {
		warnings = append(warnings, missingRepositoryWarnings(v, &b.Stacks[i], steps)...)
	}
	return warnings
}

// missingRepositoryWarnings names each new node of a stack that lacks a repository of its data.
func missingRepositoryWarnings(v *state.View, stack *manifest.Stack, steps []plan.Step) (warnings []manifest.Problem) {
	if !slices.ContainsFunc(steps, func(s plan.Step) bool { return s.Stack == stack.Name }) {
		return nil
	}
	for i := range stack.Services {
		spec := &stack.Services[i]
		if spec.Backup == nil || len(data.Mounts(stack, spec, nil)) == 0 {
			continue
		}
		repository, _ := volumes.Repositories.Get(v, spec.Backup.Repository)
		for _, node := range newNodesOf(v, stack.Name, spec, steps) {
			missing, _ := missingRepositories.OnNode(node).Get(v, missingRepositoriesName)
			isPassedBy := spec.Backup.Default && v.Nodes.Ref(node).Value.OutsidePool // another warning covers that
			if isPassedBy || !slices.Contains(missing.Value, repository.Value.URL) {
				continue
			}
			message := v.NodeName(node) + " lacks the backup repository " + spec.Backup.Repository + ", so backups would fail there; " +
				"mount " + repository.Value.URL + " on it, or repeat `gitopsctl volume repository add` there"
			if !slices.ContainsFunc(warnings, func(p manifest.Problem) bool { return p.Message == message }) {
				warnings = append(warnings,
					manifest.Problem{Severity: manifest.Warn, Rule: ruleRepositoryMissing, Stack: stack.Name, Message: message})
			}
		}
	}
	return warnings
}

// newNodesOf returns the nodes that a service would come to. One that waits for its data to move has no placement yet.
func newNodesOf(v *state.View, stack string, spec *manifest.Service, steps []plan.Step) (all []string) {
	if matching := nodes.NewCache(v).MatchingNodes(spec); len(matching) == 1 {
		all = matching
	}
	for _, s := range steps {
		for _, place := range s.Places {
			if s.Stack == stack && s.Service == spec.Name && v.Nodes.Has(place.Node) {
				all = append(all, place.Node)
			}
		}
	}
	for _, t := range v.TasksOf(state.ServiceKey(stack, spec.Name)) {
		all = slices.DeleteFunc(all, func(node string) bool { return node == t.Value.Node })
	}
	return all
}
