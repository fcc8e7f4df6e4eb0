package volumeops

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/data/checkpointindex"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The worker finds this method by its name.
var _ interface{ UnreportedCheckpoints() []state.Item } = (*keeper)(nil)

func TestOnlyFinishedCheckpointsOfTasksAreReportedEarly(t *testing.T) {
	const task = "shop/app.1.2"
	entry := func(id string, kind state.CopyKind, task string) checkpointindex.Entry {
		return checkpointindex.Entry{Copy: state.Copy{ID: id, Kind: kind, Stack: "shop", Task: task}}
	}
	unreported, listed := entry("new", state.CopyCheckpoint, task), entry("listed", state.CopyCheckpoint, task)
	partial := entry("partial", state.CopyCheckpoint, task)
	partial.IsPartial = true
	records, log := state.Copies.OnNode("n1"), state.New()
	data, err := state.Encode(state.Command{Format: state.Format, Items: []state.Item{{
		state.Set(task, state.Task{ID: task, Stack: "shop", Service: "app", Slot: 1, Gen: 2, Node: "n1"}),
		records.Set(checkpointindex.Name(&listed.Copy), listed.Copy),
	}}})
	if err == nil {
		_, err = log.Apply(1, 1, data)
	}
	if err != nil {
		t.Fatal(err)
	}
	got := unreportedCheckpoints(log.View(), "n1", []checkpointindex.Entry{
		unreported, listed, partial, entry("old", state.CopyCheckpoint, "shop/app.1.1"), entry("other", state.CopyContainer, task),
	})
	if len(got) != 1 || got[0][0].Key != records.Key(checkpointindex.Name(&unreported.Copy)) {
		t.Errorf("got %+v", got)
	}
}
