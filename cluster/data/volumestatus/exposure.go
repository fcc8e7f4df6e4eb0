package volumestatus

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
)

const ownRepositoryAdvice = "name a repository of that machine under `x-gitops: backup`, or set `backup: false`"

// exposureNotices warns if a service would give a restricted worker the repository that has the cluster's state.
func exposureNotices(c *coverage.Index, m coverage.Member) []api.Notice {
	name := m.Spec.Backup.Repository
	repository, _ := volumes.Repositories.Get(c.View, name)
	if repository.Value.StateRecipient == "" || !repository.Value.Allows(m.Stack.Name) {
		return nil
	}
	for _, part := range c.Candidates(m) {
		if node, _ := c.View.Nodes.Get(part.Node); node.Value.Restricted && savesStateTo(c, name) {
			message := fmt.Sprintf("the backup of %s/%s gives the restricted worker %s the password of repository %s",
				m.Stack.Name, part.Service, node.Value.Name, name)
			return []api.Notice{{
				Stack: m.Stack.Name, Service: part.Service,
				Reason: state.Reason{ID: catalog.BackupRepositoryExposed, Message: message},
				Action: ownRepositoryAdvice,
			}}
		}
	}
	return nil
}

// savesStateTo reports whether a repository with a state key is more than that of some restricted workers.
func savesStateTo(c *coverage.Index, repository string) bool {
	savesState := func(p volumes.Part) bool {
		hasState := p.Policy.Default || p.Policy.ClusterState || !workflow.IsOnRestrictedWorker(c.View, p)
		return p.Policy.Repository == repository && hasState
	}
	for stack := range c.View.Stacks.All() {
		if slices.ContainsFunc(c.StackCandidates(stack), savesState) {
			return true
		}
	}
	return false
}

// passedByNotices warns if a service has data on a worker that does not get the repository of the default policy.
func passedByNotices(c *coverage.Index, m coverage.Member) []api.Notice {
	for id, node := range c.View.Nodes.All() {
		if !node.Value.OutsidePool || !m.Spec.Backup.Default {
			continue
		}
		for _, e := range c.View.Volumes.Below(id + "/") {
			if c.MayMigrate(m, e.Value) && volumes.IsInBackupPolicy(m.Stack.Name, m.Spec, e.Value) {
				message := m.Key() + " has no backup, because defaults.backup does not apply to the restricted worker " +
					node.Value.Name
				return []api.Notice{{
					Stack: m.Stack.Name, Service: m.Spec.Name, Action: ownRepositoryAdvice,
					Reason: state.Reason{ID: catalog.BackupLeftOut, Message: message},
				}}
			}
		}
	}
	return nil
}
