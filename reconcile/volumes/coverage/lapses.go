package coverage

import (
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// isAskedFor reports whether the policy of a service would save a volume, if it is not too large.
func (c *Index) isAskedFor(m Member, vol state.Volume) bool {
	if m.Spec.Backup == nil {
		return false
	}
	isDumped := m.Spec.Backup.Consistency == manifest.ConsistencyDump && volumes.IsInBackupPolicy(m.Stack.Name, m.Spec, vol)
	return isDumped || c.selects(m, vol)
}

// UsersAmong returns those of some services that use a volume, and whether any of them saves it.
func (c *Index) UsersAmong(all []Member, vol state.Volume) (users []Member, isSaved bool) {
	for _, m := range all {
		if data.UsesCopy(c.View, m.Stack.Name, m.Spec, vol) {
			users = append(users, m)
			isSaved = isSaved || c.isAskedFor(m, vol)
		}
	}
	return users, isSaved
}

// FindLapse returns a service that uses a volume which nothing saves, or false. It asks a likely stack first.
func (c *Index) FindLapse(key, stack string) (Member, bool) {
	e, exists := c.View.Volumes.Get(key)
	if !exists || e.Value.Removing != nil {
		return Member{}, false
	}
	if _, isSaved := c.UsersAmong(MembersOf(c.View, stack), e.Value); isSaved {
		return Member{}, false
	}
	users, isSaved := c.UsersAmong(MembersOutside(c.View, ""), e.Value)
	if isSaved || len(users) == 0 {
		return Member{}, false
	}
	return users[0], true
}
