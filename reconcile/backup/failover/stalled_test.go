package failover_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/standby/standbystatus"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

func TestFailoverThatCannotInstallNamesACommandThatIsAccepted(t *testing.T) {
	for name, stall := range map[string]func(*world, volumes.Standby){
		"node lost": func(w *world, s volumes.Standby) {
			n, _ := w.View().Nodes.Get(s.To)
			n.Value.Gone = &state.Gone{Since: w.now.Log}
			w.put(state.Set(s.To, n.Value))
		},
		"copy missing": func(w *world, s volumes.Standby) {
			w.put(volumes.StandbyReports.OnNode(s.To).Set(s.ID, volumes.StandbyReport{Phase: volumes.StandbyInstalling, Since: s.Since, Error: "it is missing"}))
		},
	} {
		w := newWorld(t)
		s := w.standby()
		s.Phase = volumes.StandbyInstalling
		w.put(append(workflow.Reassign(w.View(), s.Volumes, s.To), volumes.Standbys.Set(s.ID, s))...)
		stall(w, s)
		forget := api.Operation{Kind: api.OpVolumeForget, Volume: s.To + "/volume/pg", Force: true}
		isAdvised := slices.ContainsFunc(standbystatus.Notices(w.View(), w.now), func(n api.Notice) bool {
			return strings.Contains(n.Action, "volume forget "+forget.Volume+" --force")
		})
		if err := api.CheckVolume(w.View(), forget); !isAdvised || err != nil {
			t.Errorf("%s: advised is %t, and the answer is %v", name, isAdvised, err)
		}
	}
}
