package volumestatus

import (
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// stateKeyNotices reports the repositories whose backups lack the secrets, and when that ends.
func stateKeyNotices(v *state.View) (notices []api.Notice) {
	for name := range volumes.Repositories.All(v) {
		e, _ := workflow.StateKeys.Get(v, name)
		if e.Value.Announced.IsZero() || !workflow.LacksStateKey(v, name) {
			continue
		}
		from := status.WallTime(v, e.Value.Announced.Add(workflow.StateKeyNotice)).UTC().Truncate(time.Minute).Format(time.RFC3339)
		why := state.Reason{ID: catalog.BackupAnnounced, Message: "from " + from + ", repository " + name + " gets the secrets too"}
		action := "to prevent that, run `gitopsctl volume repository add " + name + "` again with --no-state"
		switch {
		case workflow.SharedRecipient(v) != "":
			why.Message += ", encrypted to the state key of your other repository"
		case e.Value.IsExposed:
			why = state.Reason{ID: catalog.BackupLeftOut, Message: "the backups in repository " + name + " lack the secrets"}
			action = "run `gitopsctl volume repository add " + name + "` again with --state-key-file, or with --no-state"
		default:
			why.Message += ", which anyone with its password can then read"
			action += ", or with --state-key-file"
		}
		notices = append(notices, api.Notice{Reason: why, Action: action})
	}
	return notices
}
