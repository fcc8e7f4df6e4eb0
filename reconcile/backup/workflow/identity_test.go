package workflow_test

import (
	"os"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOnlyASuccessfulRestoreClearsAnIdentity(t *testing.T) {
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyDump}, shop)
	vol := coverage.PartsOf(w.view(), "shop")[0].Volumes[0]
	w.apply(state.Item{identity.Put(vol, 0, identity.Identity{ID: "a", Problem: "it does not exist"})})
	for _, w.fails = range []volumes.OperationPhase{volumes.Swapping, volumes.Loading, ""} {
		w.start(volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual})
		if isMissing := identity.IsMissing(w.view(), vol); isMissing != (w.fails != "") {
			t.Errorf("after a restore that fails in %q, missing is %t", w.fails, isMissing)
		}
	}
}

func TestReplacedRepositoryHasNoLastSuccess(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, shop)
	nas := api.Repository{Name: "nas", URL: "/nas"}
	w.apply(state.Item{volumes.Repositories.Set("nas", nas)})
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
	if expected := workflow.ExpectedSnapshots(w.view(), nas, "n2"); len(expected) > 0 {
		t.Errorf("the same directory on another node must have %v", expected)
	}
	if expected := workflow.ExpectedSnapshots(w.view(), api.Repository{Name: "nas", URL: "/new"}, "n2"); len(expected) != 1 {
		t.Errorf("another directory must have %v, want the last snapshot", expected)
	}
	w.apply(state.Item{workflow.AbsentSnapshots.Set("nas", state.Keys(workflow.ExpectedSnapshots(w.view(), nas, "n1")))})
	w.run(0)
	if w.expectNotice(catalog.BackupSnapshotMissing); !volumestatus.Backups(w.view(), w.now, "shop")[0].LastSuccess.IsZero() {
		t.Error("the status shows a success")
	}
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
	if w.expectNotice(""); volumestatus.Backups(w.view(), w.now, "shop")[0].LastSuccess.IsZero() {
		t.Error("the status shows no success after a new backup")
	}
}

func TestUnmountedRepositoryHasNoLastSuccess(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, shop)
	w.apply(state.Item{volumes.Repositories.Set("nas", api.Repository{Name: "nas", URL: "/nas"})})
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
	for _, tt := range []struct {
		node      string
		unmounted bool
		notice    string
	}{{"n2", true, ""}, {"n1", true, catalog.BackupSnapshotMissing}, {"n1", false, ""}} {
		lacks := func(dir, _ string) bool { return dir == "/nas" && tt.unmounted }
		w.apply(workflow.SurveyDirectories(w.view(), tt.node, lacks)...)
		w.run(0)
		w.expectNotice(tt.notice)
		if b := volumestatus.Backups(w.view(), w.now, "shop")[0]; b.SnapshotMissing != (tt.notice != "") {
			t.Errorf("%+v: the status is %+v", tt, b)
		}
		if again := workflow.SurveyDirectories(w.view(), tt.node, lacks); len(again) > 0 {
			t.Errorf("%+v: a second survey changes %v", tt, again)
		}
	}
}

// A node that loses its disk before it has marked the data must not start the volume empty.
func TestDataIsExpectedFromTheEntryThatPutsItInPlace(t *testing.T) {
	for name, bring := range map[string]func(*world, state.Volume) (node string){
		"restore": func(w *world, vol state.Volume) string {
			w.start(volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual})
			return vol.Node
		},
		"move": func(w *world, vol state.Volume) string {
			op, err := workflow.PlanMove(w.view(), w.now, volumes.Key(vol), "n2")
			w.must(err)
			w.start(op)
			return "n2"
		},
		"failover": func(w *world, vol state.Volume) string {
			w.apply(workflow.Reassign(w.view(), volumes.Group{vol}, "n2"))
			return "n2"
		},
	} {
		w, disk := newWorld(t, manifest.Backup{}, "shop\n  db db:1 volume=data"), t.TempDir()
		vol := coverage.PartsOf(w.view(), "shop")[0].Volumes[0]
		vol.Node = bring(w, vol)
		if volumeid.Check(w.view(), disk, "", vol) == nil {
			t.Errorf("after a %s, an empty disk passes", name)
		}
		w.must(os.MkdirAll(volume.Dir(disk, "", vol), 0o755))
		if err := volumeid.Check(w.view(), disk, "", vol); err != nil {
			t.Errorf("after a %s, the unmarked data is refused: %v", name, err)
		}
	}
}

func TestMoveToItsOwnNodeAdvisesNoDeletion(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, shop)
	vol := coverage.PartsOf(w.view(), "shop")[0].Volumes[0]
	if _, err := workflow.PlanMove(w.view(), w.now, volumes.Key(vol), vol.Node); err == nil || strings.Contains(err.Error(), "volume rm") {
		t.Errorf("got %v, want a refusal that keeps the only copy", err)
	}
}

func TestFailedMoveOfAVolumeWithoutDataAdvisesToForgetIt(t *testing.T) {
	for _, hasData := range []bool{false, true} {
		w := newWorld(t, manifest.Backup{}, "shop\n  db db:1 volume=data")
		vol := state.Volume{Node: "n1", Kind: manifest.MountVolume, Name: "shop_unused", Stack: "shop", Own: true}
		if w.apply(state.Item{state.Set(volumes.Key(vol), vol)}); hasData {
			w.apply(state.Item{identity.Put(vol, 0, identity.Identity{ID: "a"})})
		}
		op, err := workflow.PlanMove(w.view(), w.now, volumes.Key(vol), "n2")
		w.must(err)
		w.fails = volumes.Syncing
		w.start(op)
		if got := volumes.AllOperations(w.view())[0].Value.Error; got == "" || strings.Contains(got, "volume forget") == hasData {
			t.Errorf("with data %t, the error is %q", hasData, got)
		}
	}
}

func TestOnlyFaultsOfTheRepositoryNameIt(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, shop)
	w.apply(state.Item{volumes.Repositories.Set("nas", api.Repository{Name: "nas", URL: "/nas"})})
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
	w.apply(workflow.SurveyDirectories(w.view(), "n1", func(string, string) bool { return true })...)
	w.fails = volumes.Preparing
	for _, w.isUnreachable = range []bool{true, false} {
		w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
		got := volumestatus.Notices(w.view(), w.now)
		if len(got) != 2 || (got[0].Repository == "nas on n1") != w.isUnreachable || got[1].Repository != "nas on n1" {
			t.Errorf("unreachable is %t: got %+v", w.isUnreachable, got)
		}
	}
}
