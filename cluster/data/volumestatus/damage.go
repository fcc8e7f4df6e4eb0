package volumestatus

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
)

// damagedParts returns the parts of a service whose snapshots are damaged.
func damagedParts(c *coverage.Index, m coverage.Member) []volumes.Part {
	isSound := func(p volumes.Part) bool { return workflow.DamageOf(c.View, m.Stack.Name, p) == "" }
	for range workflow.Damages.All(c.View) { // there are usually none
		if m.Spec.Backup != nil {
			return slices.DeleteFunc(c.Candidates(m), isSound)
		}
	}
	return nil
}

func damageNotices(c *coverage.Index, m coverage.Member) (notices []api.Notice) {
	for _, part := range damagedParts(c, m) {
		message := fmt.Sprintf("the backups of %s may not restore, and none is deleted, because %s",
			strings.TrimSpace(m.Key()+" "+part.Replica), workflow.DamageOf(c.View, m.Stack.Name, part))
		notices = append(notices, api.Notice{
			Stack: m.Stack.Name, Service: part.Service, Reason: state.Reason{ID: catalog.BackupDamaged, Message: message},
			Action: adviseRepair(c.View, m.Stack.Name, part),
		})
	}
	return notices
}

// adviseRepair returns the steps of a repair. The new backup comes before the rewrite of the old snapshots, because it
// gives them back each lost block that the live data still has.
func adviseRepair(v *state.View, stack string, part volumes.Part) string {
	return fmt.Sprintf("on %s, set RESTIC_REPOSITORY and RESTIC_PASSWORD for repository %s, and run in this order: "+
		"`restic repair index`, `restic check --read-data`, `restic repair packs ID...` if that prints it, "+
		"`gitopsctl volume backup %s`, `gitopsctl volume verify %[3]s`, and once that passes "+
		"`restic repair snapshots --forget --tag stack=%[3]s`", volumes.NodeName(v, part.Node), part.Policy.Repository, stack)
}
