package standbystatus

import (
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/failover"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// GuardLastCopy refuses an operation that gives up a volume, and with it the last reachable copy, unless the operation
// names that copy.
func GuardLastCopy(v *state.View, op api.Operation) error {
	e, _ := v.Volumes.Get(op.Volume)
	s := failover.CopyOf(v, e.Value)
	if s == nil || !failover.IsLastCopy(v, s) || op.DropCopy == s.ID {
		return nil
	}
	err := api.Conflictf("this gives up the standby copy of %s on %s from %s, which is the last reachable copy of %s "+
		"(`gitopsctl failover %[1]s` would use it)", s.Name(), v.NodeName(s.To),
		s.Copy(v).Taken.UTC().Format(time.RFC3339), e.Value.Name)
	err.Reason, err.Names = api.ReasonLastCopy, []string{s.ID}
	return err
}
