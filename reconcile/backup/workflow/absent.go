package workflow

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
)

// This file notices when the name of a repository comes to mean another one. A repository is known by the last
// snapshots that went into it, so a copy of it counts as the same.

// AbsentSnapshots lists, by repository, the last snapshots of services that it lacked when it was added again.
// On a node, it lists those that the node does not find in a directory.
const AbsentSnapshots state.Records[[]string] = "absent-snapshots"

func init() { state.Declare(AbsentSnapshots) }

// IsAbsent reports whether a repository is known to lack a snapshot.
func IsAbsent(v *state.View, repository, snapshot string) bool {
	for node := range v.Nodes.All() {
		if e, _ := AbsentSnapshots.OnNode(node).Get(v, repository); slices.Contains(e.Value, snapshot) {
			return true
		}
	}
	e, _ := AbsentSnapshots.Get(v, repository)
	return slices.Contains(e.Value, snapshot)
}

// SurveyDirectories returns the changes that record which last snapshots of a node's volumes are not in their
// repositories. It covers those that are directories; lacks reports whether one certainly does not have a snapshot.
func SurveyDirectories(v *state.View, node string, lacks func(dir, snapshot string) bool) (items []state.Item) {
	absent := map[string][]string{}
	for stack := range v.Stacks.All() {
		for _, p := range coverage.PartsOf(v, stack) {
			name, id := p.Policy.Repository, LastResult(v, stack, p).Snapshot
			repo, _ := volumes.Repositories.Get(v, name)
			if p.Node == node && id != "" && strings.HasPrefix(repo.Value.URL, "/") && lacks(repo.Value.URL, id) {
				absent[name] = append(absent[name], id)
			}
		}
	}
	records := AbsentSnapshots.OnNode(node)
	for name, e := range records.All(v) {
		if absent[name] == nil {
			items = append(items, state.Item{records.Delete(name, e.Version)})
		}
	}
	for _, name := range state.Keys(absent) {
		if e, _ := records.Get(v, name); !slices.Equal(e.Value, absent[name]) {
			items = append(items, state.Item{records.Put(name, e.Version, absent[name])})
		}
	}
	return items
}

// ExpectedSnapshots returns the last snapshots that a repository must have, with their services, when a node opens it.
// A directory is another one on each node, so only a change of its path concerns the other nodes.
func ExpectedSnapshots(v *state.View, next volumes.Repository, node string) map[string]string {
	old, _ := volumes.Repositories.Get(v, next.Name)
	isPerNode := strings.HasPrefix(next.URL, "/") && next.URL == old.Value.URL
	expected := map[string]string{}
	for stack := range v.Stacks.All() {
		for _, p := range coverage.PartsOf(v, stack) {
			id := LastResult(v, stack, p).Snapshot
			if id != "" && p.Policy.Repository == next.Name && (!isPerNode || p.Node == node || IsAbsent(v, next.Name, id)) {
				expected[id] = state.ServiceKey(stack, p.Service)
			}
		}
	}
	return expected
}
