package worker

import (
	"sync"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// keeperWithCheckpoint has taken a checkpoint while there was no leader.
type keeperWithCheckpoint struct{ taskrun.DataKeeper }

func (keeperWithCheckpoint) UnreportedCheckpoints() []state.Item {
	return []state.Item{{state.Copies.OnNode("n1").Set("shop/copy", state.Copy{Stack: "shop"})}}
}

// A leader that knew of the failure, but not of the checkpoint, would advise a rollback without the data.
func TestCheckpointIsReportedWithItsTask(t *testing.T) {
	log := &oneLog{state: statetest.New()}
	w := New(Config{Node: "n1", Log: log})
	w.UseDataKeeper(keeperWithCheckpoint{})
	var group sync.WaitGroup
	w.proposeReports(t.Context(), &group, log.View(), map[string]state.Report{
		"shop/app.1.2": {Node: "n1", Phase: state.PhaseFailed},
	})
	group.Wait()
	checkpoint, isListed := state.Copies.OnNode("n1").Get(log.View(), "shop/copy")
	report, _ := log.View().Reports.Get("shop/app.1.2")
	if !isListed || checkpoint.Version != report.Version {
		t.Errorf("the checkpoint has version %d, and the report %d", checkpoint.Version, report.Version)
	}
}
