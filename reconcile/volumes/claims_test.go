package volumes_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// These tests link no planner. The rules follow from the records alone.

func TestRecordsClaimTheirVolumes(t *testing.T) {
	vol := state.Volume{Node: "n1", Kind: manifest.MountVolume, Name: "shop_data"}
	backup := volumes.Operation{
		Kind: volumes.Backup, Phase: volumes.Snapshotting, Parts: []volumes.Part{{Node: "n1", Volumes: []state.Volume{vol}}},
	}
	failover := volumes.Standby{Phase: volumes.StandbyPreparing, Volumes: volumes.Group{vol}, To: "n2"}
	for want, record := range map[volumes.VolumeAction]state.Change{
		volumes.VolumeBackup:   volumes.Operations.Set("a", backup),
		volumes.VolumeFailover: volumes.Standbys.Set("a", failover),
	} {
		v := statetest.View(state.Set("n1", state.Node{}), state.Set("n2", state.Node{}), record)
		if got := volumes.FindConflict(v, volumes.VolumeRemove, "", vol); got == nil || got.Action != want {
			t.Errorf("got the claim %v, want one of a %s", got, want)
		}
	}
}

func TestOnlyASuccessfulBackupIsASnapshot(t *testing.T) {
	v := statetest.View(
		volumes.BackupHistories.Set("shop/db", volumes.BackupHistory{Results: map[string]volumes.BackupResult{"": {Snapshot: "0123abcd"}}}),
		volumes.BackupHistories.Set("shop/web", volumes.BackupHistory{Results: map[string]volumes.BackupResult{"": {Error: "disk full"}}}),
	)
	for service, want := range map[string]bool{"shop/db": true, "shop/web": false, "shop/cache": false} {
		if got := volumes.HasSnapshot(v, service); got != want {
			t.Errorf("HasSnapshot(%s) = %v, want %v", service, got, want)
		}
	}
}
