package workflow

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

const ownRepositoryAdvice = "name a repository of that machine under `x-gitops: backup`, or set `backup: false`"

// exposureNotices warns if a service would give a restricted worker the repository that has the cluster's state.
func (c *coverage) exposureNotices(m member) []api.Notice {
	name := m.spec.Backup.Repository
	repository, _ := Repositories.Get(c.v, name)
	if repository.Value.StateRecipient == "" || !repository.Value.Allows(m.stack.Name) {
		return nil
	}
	for _, part := range c.candidates(m) {
		if node, _ := c.v.Nodes.Get(part.Node); node.Value.Restricted && c.savesStateTo(name) {
			message := fmt.Sprintf("the backup of %s/%s gives the restricted worker %s the password of repository %s",
				m.stack.Name, part.Service, node.Value.Name, name)
			return []api.Notice{{
				Stack: m.stack.Name, Service: part.Service,
				Reason: state.Reason{ID: catalog.BackupRepositoryExposed, Message: message},
				Action: ownRepositoryAdvice,
			}}
		}
	}
	return nil
}

// savesStateTo reports whether a repository with a state key is more than that of some restricted workers.
func (c *coverage) savesStateTo(repository string) bool {
	savesState := func(p Part) bool {
		return p.Policy.Repository == repository && (p.Policy.Default || p.Policy.ClusterState || !isOnRestrictedWorker(c.v, p))
	}
	for stack := range c.v.Stacks.All() {
		if slices.ContainsFunc(c.stackCandidates(stack), savesState) {
			return true
		}
	}
	return false
}

func isOnRestrictedWorker(v *state.View, part Part) bool {
	node, _ := v.Nodes.Get(part.Node)
	return node.Value.Restricted
}

// passedByNotices warns if a service has data on a worker that does not get the repository of the default policy.
func (c *coverage) passedByNotices(m member) []api.Notice {
	for id, node := range c.v.Nodes.All() {
		if !node.Value.OutsidePool || !m.spec.Backup.Default {
			continue
		}
		for _, e := range c.v.Volumes.Below(id + "/") {
			if c.mayMigrate(m, e.Value) && volumes.IsInBackupPolicy(m.stack.Name, m.spec, e.Value) {
				message := m.key() + " has no backup, because defaults.backup does not apply to the restricted worker " +
					node.Value.Name
				return []api.Notice{{
					Stack: m.stack.Name, Service: m.spec.Name, Action: ownRepositoryAdvice,
					Reason: state.Reason{ID: catalog.BackupLeftOut, Message: message},
				}}
			}
		}
	}
	return nil
}
