package workflow

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file notices when the name of a repository comes to mean another one. A repository is known by the last
// snapshots that went into it, so a copy of it counts as the same.

// AbsentSnapshots lists, by repository, the last snapshots of services that it lacked when it was added again.
const AbsentSnapshots state.Records[[]string] = "absent-snapshots"

func init() { state.Declare(AbsentSnapshots) }

func isAbsent(v *state.View, repository, snapshot string) bool {
	e, _ := AbsentSnapshots.Get(v, repository)
	return slices.Contains(e.Value, snapshot)
}

// ExpectedSnapshots returns the last snapshots that a repository must have, with their services, when a node opens it.
// A directory is another one on each node, so only a change of its path concerns the other nodes.
func ExpectedSnapshots(v *state.View, next api.Repository, node string) map[string]string {
	old, _ := Repositories.Get(v, next.Name)
	isPerNode := strings.HasPrefix(next.URL, "/") && next.URL == old.Value.URL
	expected := map[string]string{}
	for stack := range v.Stacks.All() {
		for _, p := range PartsOf(v, stack) {
			id := lastResult(v, stack, p).Snapshot
			if id != "" && p.Policy.Repository == next.Name && (!isPerNode || p.Node == node || isAbsent(v, next.Name, id)) {
				expected[id] = state.ServiceKey(stack, p.Service)
			}
		}
	}
	return expected
}

// absentNotice returns a notice if a repository lacks the last snapshot of a service.
func (h history) absentNotice(v *state.View, stack, service, repository string) []api.Notice {
	key := state.ServiceKey(stack, service)
	for _, r := range h.Results {
		if isAbsent(v, repository, r.Snapshot) {
			message := "repository " + repository + " was replaced by one that lacks the last snapshot of " + key
			return []api.Notice{{
				Stack: stack, Service: service, Reason: state.Reason{ID: ReasonAbsent, Message: message},
				Action: "add the earlier repository again, or run `gitopsctl volume backup " + key + "`",
			}}
		}
	}
	return nil
}
