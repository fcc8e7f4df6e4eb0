package volumestatus

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
)

// absentNotice returns a notice if a repository lacks the last snapshot of a service.
func absentNotice(h volumes.BackupHistory, c *coverage.Index, m coverage.Member) []api.Notice {
	repository := m.Spec.Backup.Repository
	for _, replica := range state.Keys(h.Results) {
		if !workflow.IsAbsent(c.View, repository, h.ResultIn(repository, replica).Snapshot) {
			continue
		}
		cause, fix, moved := "it was replaced or is not mounted", "mount or add the earlier repository again, or run", ""
		saved := h.Saved[replica]
		hasMoved := func(p volumes.Part) bool { return p.Replica == replica && len(saved) > 0 && saved[0].Node != p.Node }
		location, _ := volumes.Repositories.Get(c.View, repository)
		if strings.HasPrefix(location.Value.URL, "/") && slices.ContainsFunc(c.Candidates(m), hasMoved) {
			moved = volumes.NodeName(c.View, saved[0].Node)
			cause = "its data has moved from " + moved + ", and here that directory is another one, or is not mounted"
			fix = "mount that directory on the new node, or run"
		}
		message := "repository " + repository + " lacks the last snapshot of " + m.Key() + ": " + cause
		return []api.Notice{{
			Stack: m.Stack.Name, Service: m.Spec.Name, Reason: state.Reason{ID: catalog.BackupSnapshotMissing, Message: message},
			Action: fix + " `gitopsctl volume backup " + m.Key() + "`", Repository: repositoryOf(c, m, replica),
			Occurrence: moved, // the repository may work, so its later failure is news
		}}
	}
	return nil
}

// repositoryOf returns [api.Notice.Repository] for a replica. A directory is another one on each node.
func repositoryOf(c *coverage.Index, m coverage.Member, replica string) string {
	repo, _ := volumes.Repositories.Get(c.View, m.Spec.Backup.Repository)
	parts := c.Candidates(m)
	at := slices.IndexFunc(parts, func(p volumes.Part) bool { return p.Replica == replica })
	if at >= 0 && strings.HasPrefix(repo.Value.URL, "/") {
		return m.Spec.Backup.Repository + " on " + volumes.NodeName(c.View, parts[at].Node)
	}
	return m.Spec.Backup.Repository
}
