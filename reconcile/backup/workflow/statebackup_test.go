package workflow_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestFirstSnapshotRenewsTheStateBackup(t *testing.T) {
	const db = "shop\n  db db:1 anonymous=/data"
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyLive, ClusterState: true}, db)
	w.apply(workflow.CreateBackups(volumes.Operation{ID: "first", Stack: "shop"}, coverage.PartsOf(w.view(), "shop"), "n1", w.now))
	w.push("b", db+" replicas=2")
	for _, c := range []struct {
		id        string
		snapshots int
	}{{"new", 2}, {"known", 1}} {
		added := coverage.PartsOf(w.view(), "shop")[1]
		added.Policy.ClusterState = false
		w.trace = nil
		w.apply(workflow.CreateBackups(volumes.Operation{ID: c.id, Stack: "shop"}, []volumes.Part{added}, "n1", w.now))
		w.run(0)
		if got := strings.Count(strings.Join(w.trace, " "), "snapshotting"); got != c.snapshots {
			t.Errorf("the backup of %s data took %d snapshots, want %d", c.id, got, c.snapshots)
		}
	}
}
