package workflow

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file notices when the name of a repository comes to mean another one. A repository is known by the last
// snapshots that went into it, so a copy of it counts as the same.

// AbsentSnapshots lists, by repository, the last snapshots of services that it lacked when it was added again.
// On a node, it lists those that the node does not find in a directory.
const AbsentSnapshots state.Records[[]string] = "absent-snapshots"

func init() { state.Declare(AbsentSnapshots) }

func isAbsent(v *state.View, repository, snapshot string) bool {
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
		for _, p := range PartsOf(v, stack) {
			name, id := p.Policy.Repository, lastResult(v, stack, p).Snapshot
			repo, _ := Repositories.Get(v, name)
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
func (h history) absentNotice(c *coverage, m member) []api.Notice {
	repository := m.spec.Backup.Repository
	for _, replica := range state.Keys(h.Results) {
		if !isAbsent(c.v, repository, h.resultIn(repository, replica).Snapshot) {
			continue
		}
		cause, fix, moved := "it was replaced or is not mounted", "mount or add the earlier repository again, or run", ""
		saved := h.Saved[replica]
		hasMoved := func(p Part) bool { return p.Replica == replica && len(saved) > 0 && saved[0].Node != p.Node }
		location, _ := Repositories.Get(c.v, repository)
		if strings.HasPrefix(location.Value.URL, "/") && slices.ContainsFunc(c.candidates(m), hasMoved) {
			moved = nodeName(c.v, saved[0].Node)
			cause = "its data has moved from " + moved + ", and here that directory is another one, or is not mounted"
			fix = "mount that directory on the new node, or run"
		}
		message := "repository " + repository + " lacks the last snapshot of " + m.key() + ": " + cause
		return []api.Notice{{
			Stack: m.stack.Name, Service: m.spec.Name, Reason: state.Reason{ID: catalog.BackupSnapshotMissing, Message: message},
			Action: fix + " `gitopsctl volume backup " + m.key() + "`", Repository: c.repositoryOf(m, replica),
			Occurrence: moved, // the repository may work, so its later failure is news
		}}
	}
	return nil
}

// repositoryOf returns [api.Notice.Repository] for a replica. A directory is another one on each node.
func (c *coverage) repositoryOf(m member, replica string) string {
	repo, _ := Repositories.Get(c.v, m.spec.Backup.Repository)
	parts := c.candidates(m)
	at := slices.IndexFunc(parts, func(p Part) bool { return p.Replica == replica })
	if at >= 0 && strings.HasPrefix(repo.Value.URL, "/") {
		return m.spec.Backup.Repository + " on " + nodeName(c.v, parts[at].Node)
	}
	return m.spec.Backup.Repository
}
