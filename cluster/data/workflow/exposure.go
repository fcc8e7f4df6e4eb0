package workflow

import (
	"fmt"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// exposureNotices warns if a service would give a restricted worker the repository that has the cluster's state.
func (c *coverage) exposureNotices(m member) []api.Notice {
	name := m.spec.Backup.Repository
	repository, _ := Repositories.Get(c.v, name)
	if repository.Value.StateRecipient == "" || !repository.Value.Allows(m.stack.Name) {
		return nil
	}
	for _, part := range c.candidates(m) {
		if node, _ := c.v.Nodes.Get(part.Node); node.Value.Restricted {
			message := fmt.Sprintf("the backup of %s/%s gives the restricted worker %s the password of repository %s",
				m.stack.Name, part.Service, node.Value.Name, name)
			return []api.Notice{{
				Stack: m.stack.Name, Service: part.Service,
				Reason: state.Reason{ID: catalog.BackupRepositoryExposed, Message: message},
				Action: "name a repository of that machine under `x-gitops: backup`, or set `backup: false`",
			}}
		}
	}
	return nil
}
