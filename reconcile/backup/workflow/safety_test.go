package workflow_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (w *world) last() volumes.Operation {
	all := volumes.AllOperations(w.view())
	return all[len(all)-1].Value
}

func (w *world) setGone(node string, gone *state.Gone) {
	e, _ := w.view().Nodes.Get(node)
	e.Value.Gone = gone
	w.apply(state.Item{state.Set(node, e.Value)})
}

// selection selects a snapshot for each backed-up volume.
func (w *world) selection() (s api.SnapshotSelection) {
	for _, part := range coverage.PartsOf(w.view(), "shop") {
		use := api.SnapshotUse{Snapshot: "0123abcd", Service: part.Service}
		for _, vol := range part.Volumes {
			use.Volumes = append(use.Volumes, volumes.Key(vol))
		}
		s.Items = append(s.Items, use)
	}
	return s
}

func (w *world) expectVolumes(want string) {
	w.Helper()
	var keys []string
	for key := range w.view().Volumes.All() {
		keys = append(keys, key)
	}
	if got := strings.Join(keys, " "); got != want {
		w.Errorf("the volumes are %q, want %q", got, want)
	}
}

// newLostWorld returns a world whose node n1, which has the data, is gone.
func newLostWorld(t *testing.T, policy manifest.Backup, text string) *world {
	w := newWorld(t, policy, text)
	w.setGone("n1", &state.Gone{Since: w.now.Log})
	w.run(time.Hour)
	w.trace = nil
	return w
}

func (w *world) recover() {
	w.Helper()
	op, err := workflow.PlanRecovery(w.view(), w.now, "shop", workflow.Recovery{SnapshotSelection: w.selection()})
	w.must(err)
	w.start(op)
}

func TestRecoveryStartsTheServiceOnlyOnRestoredData(t *testing.T) {
	const db, lost = "shop\n  db db:1 volume=data", "n1/volume/shop_data"
	for _, tt := range []struct {
		consistency manifest.Consistency
		fails       volumes.OperationPhase
		trace       string
	}{
		{manifest.ConsistencyStopped, "", "preparing swapping db:1"},
		{manifest.ConsistencyStopped, volumes.Preparing, "preparing"},
		{manifest.ConsistencyStopped, volumes.Swapping, "preparing swapping reverting"},
		{manifest.ConsistencyDump, "", "preparing swapping db:1 loading"},
		{manifest.ConsistencyDump, volumes.Loading, "preparing swapping db:1 loading reverting"},
	} {
		w := newLostWorld(t, manifest.Backup{Consistency: tt.consistency}, db)
		st, _ := status.OfStack(w.view(), "shop")
		if text := string(manifest.Canonical(st)); strings.Contains(text, "volume restore") {
			t.Errorf("the status names a restore without a snapshot: %s", text)
		}
		e, _ := volumes.BackupHistories.Get(w.view(), "shop/db")
		e.Value.Results = map[string]api.BackupResult{"": {Snapshot: "0123abcd"}}
		w.apply(state.Item{volumes.BackupHistories.Set("shop/db", e.Value)})
		w.run(time.Minute)
		st, _ = status.OfStack(w.view(), "shop")
		if text := string(manifest.Canonical(st)); !strings.Contains(text, "volume restore shop --node-lost") {
			t.Errorf("the status does not name the restore: %s", text)
		}
		w.fails = tt.fails
		if w.recover(); tt.fails != "" {
			w.expect(tt.trace, st.Health)
			w.expectVolumes(lost)
			w.fails = ""
			w.recover()
			tt.trace = strings.Join(w.trace, " ")
		}
		w.expect(tt.trace, status.Healthy)
		w.expectVolumes("n2/volume/shop_data")
		if op := w.last(); op.Phase != volumes.Done || op.Error != "" || op.Warning != "" {
			t.Errorf("%+v: the recovery is %s: %s%s", tt, op.Phase, op.Error, op.Warning)
		}
		w.setGone("n1", nil)
		w.run(0)
		w.expect("retiring", status.Healthy)
	}
}

func TestRecoveryLeavesAGlobalReaderBehind(t *testing.T) {
	w := newLostWorld(t, manifest.Backup{}, "shop\n  db db:1 volume=data\n  mon mon:1 global volume=data:ro")
	w.recover()
	w.expectVolumes("n2/volume/shop_data")
	if op := w.last(); op.Phase != volumes.Done || op.Error != "" {
		t.Errorf("the recovery is %s: %s", op.Phase, op.Error)
	}
}

func TestRecoveryFailsIfTheNodeReturns(t *testing.T) {
	w := newLostWorld(t, manifest.Backup{}, shop)
	w.hangs = volumes.Swapping
	w.recover()
	w.hangs = ""
	w.setGone("n1", nil)
	w.run(0)
	w.expectVolumes("n1/volume/shop_data")
	if st, _ := status.OfStack(w.view(), "shop"); st.Health != status.Healthy ||
		!strings.Contains(w.last().Error, "is back") {
		t.Errorf("the stack is %s, and the recovery's error is %q", st.Health, w.last().Error)
	}
}

func TestPlanRecovery(t *testing.T) {
	const two = "db db:1 volume=a:/a volume=b:/b"
	for _, tt := range []struct {
		services, exclude string
		gone              *state.Gone
		force             bool
		want              string
	}{
		{services: two, want: "is not lost"},
		{services: two, gone: &state.Gone{Held: true}, want: "confirm-gone"},
		{services: two, gone: &state.Gone{}, exclude: "/b", want: "takes 2"},
		{services: two + "\n  x x:1 volume=b:/b volume=c:/c", gone: &state.Gone{}, want: "shop_c must move too"},
		{services: two + "\n  x x:1 volume=b:/b volume=c:/c", gone: &state.Gone{}, force: true, want: "takes 3"},
		{services: two + " reserve=6GiB", gone: &state.Gone{}, want: "cannot be restored on another node"},
		{services: two + " global", gone: &state.Gone{}, want: "global"},
	} {
		w := newWorld(t, manifest.Backup{Exclude: []string{tt.exclude}}, "shop\n  "+tt.services)
		w.setGone("n1", tt.gone)
		op, err := workflow.PlanRecovery(w.view(), w.now, "shop", workflow.Recovery{SnapshotSelection: w.selection(), Force: tt.force})
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint("takes ", len(op.Lost))
		}
		if !strings.Contains(got, tt.want) {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestRestoreAndUpdatePreemptRetention(t *testing.T) {
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyLive, BeforeUpdate: true}, shop)
	w.hangs = volumes.Cleaning
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
	first := w.last().ID
	w.start(volumes.Operation{Kind: volumes.Verify, Trigger: volumes.Manual})
	if op := w.last(); !strings.Contains(volumestatus.OfOperation(w.view(), &op).Waiting, first) {
		t.Errorf("the queued operation does not name %s: %+v", first, volumestatus.OfOperation(w.view(), &op))
	}
	w.expect("snapshotting", status.Healthy)

	w = newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyLive, BeforeUpdate: true}, shop)
	w.hangs = volumes.Cleaning
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
	w.push("b", strings.ReplaceAll(shop, "web:1", "web:2"))
	w.expect("snapshotting snapshotting web:2", status.Healthy)
	w.start(volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual})
	w.expect("preparing swapping db:1", status.Healthy)
	w.expectNotice("")
}

func TestFailedRetentionIsANotice(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, shop)
	w.fails = volumes.Cleaning
	w.start(volumes.Operation{Kind: volumes.Backup})
	w.expectNotice(catalog.BackupRetentionFailed)
	w.fails = ""
	w.start(volumes.Operation{Kind: volumes.Backup})
	w.expectNotice("")
}

func TestRetentionKeepsTheSnapshotOfTheLastDeployedRevision(t *testing.T) {
	version := func(n int, broken string) string {
		return fmt.Sprintf("shop\n  db db:1 volume=data\n  migrate migrate:%d job%s", n, broken)
	}
	w := newWorld(t, manifest.Backup{BeforeUpdate: true, Consistency: manifest.ConsistencyLive}, version(0, ""))
	first := ""
	for n := range state.KeepHistory - 1 {
		w.push(fmt.Sprint("b", n), version(n+1, " reserve=64GiB"))
		w.run(time.Hour)
		if n == 0 {
			first = w.last().Parts[0].Snapshot.ID
		}
		if got := workflow.NeededSnapshots(w.view()); first == "" || !slices.Equal(got, []string{first}) {
			t.Fatalf("after %d failed updates, retention keeps %v, want %s", n+1, got, first)
		}
	}
	if got := w.last().Parts[0].Revision.Commit; !strings.HasPrefix(got, "b") {
		t.Errorf("a snapshot after a failed migration is listed with revision %s", got)
	}
	w.push("c", version(100, ""))
	w.push("d", version(101, ""))
	if got := workflow.NeededSnapshots(w.view()); !slices.Equal(got, []string{w.last().Parts[0].Snapshot.ID}) {
		t.Errorf("after two deployed revisions, retention keeps %v", got)
	}
}

func TestFailedDataRollbackIsNotReportedAsWithData(t *testing.T) {
	w := newWorld(t, manifest.Backup{BeforeUpdate: true, Consistency: manifest.ConsistencyDump}, shop)
	w.push("b", strings.ReplaceAll(shop, "web:1", "web:2"))
	for _, tt := range []struct {
		fails       volumes.OperationPhase
		pin, notice string
	}{{volumes.Loading, "code only", catalog.VolumeRollbackFailed}, {"", "with data", ""}} {
		op, _, err := volumestatus.PlanRollback(w.view(), "shop", "")
		w.must(err)
		w.fails = tt.fails
		w.start(op)
		w.run(48 * time.Hour) // the operation is forgotten
		w.expectNotice(tt.notice)
		if stack, _ := coverage.Applied(w.view(), "shop"); !strings.Contains(stack.Pinned.Message, tt.pin) {
			t.Errorf("the pin says %q, want %q", stack.Pinned.Message, tt.pin)
		}
	}
}

func TestScheduledRehearsal(t *testing.T) {
	verify := &manifest.BackupVerify{Cron: "@daily"}
	w := newWorld(t, manifest.Backup{Cron: "@daily", Consistency: manifest.ConsistencyLive, Verify: verify}, shop)
	w.run(24 * time.Hour) // there is no snapshot to rehearse yet
	w.expect("snapshotting", status.Healthy)
	w.fails = volumes.Preparing
	w.run(24 * time.Hour)
	w.expect("snapshotting preparing", status.Healthy)
	w.expectNotice(catalog.BackupVerifyFailed)
	w.fails = ""
	w.run(24 * time.Hour)
	w.expect("snapshotting preparing", status.Healthy)
	w.expectNotice("")
	if b := volumestatus.Backups(w.view(), w.now, "shop")[0]; b.LastVerified.IsZero() || b.Snapshot != w.rehearsed {
		t.Errorf("rehearsed %s, but the status is %+v", w.rehearsed, b)
	}

	w.hangs = volumes.Preparing
	w.run(24 * time.Hour)
	rehearsal := w.last().ID
	w.start(volumes.Operation{Kind: volumes.Restore})
	if e, _ := volumes.Operations.Get(w.view(), rehearsal); e.Value.Phase != volumes.Done || w.last().Phase != volumes.Preparing {
		t.Errorf("the restore is %s behind a rehearsal that is %s", w.last().Phase, e.Value.Phase)
	}
	w.expectNotice("")
}

func TestOnlyADumpCoversAHostPath(t *testing.T) {
	for _, tt := range []struct {
		consistency manifest.Consistency
		mounts      string
		want        string
	}{
		{manifest.ConsistencyDump, "bind=/srv/db", "/srv/db true"},
		{manifest.ConsistencyDump, "bind=/srv/logs volume=pg:/pg", "shop_pg false"},
		{manifest.ConsistencyStopped, "bind=/srv/db", ""},
	} {
		w := newWorld(t, manifest.Backup{Consistency: tt.consistency}, "shop\n  db db:1 "+tt.mounts)
		got := ""
		for _, part := range coverage.PartsOf(w.view(), "shop") {
			for _, vol := range part.Volumes {
				got += fmt.Sprint(vol.Name, " ", part.InPlace)
			}
		}
		if got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestStateBackupContinuesOnTheNewLeader(t *testing.T) {
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyLive, ClusterState: true}, shop)
	w.hangs = volumes.Snapshotting
	w.apply(workflow.CreateBackups(volumes.Operation{ID: "op", Stack: "shop"}, coverage.PartsOf(w.view(), "shop"), "n2", w.now)[1:])
	w.run(0)
	w.setGone("n2", &state.Gone{})
	w.hangs = ""
	w.run(0)
	w.expectNotice("")
	if op := w.last(); op.Phase != volumes.Done || op.Parts[0].Node != "n1" || op.Parts[0].Snapshot.ID == "" {
		t.Errorf("got %+v", op)
	}
}

func TestCheckDumpSize(t *testing.T) {
	v := statetest.New().View()
	for _, tt := range []struct {
		dump, disk int64
		small      bool
	}{
		{693, 46 << 20, true},      // PostgreSQL's unused default database
		{2500, 46 << 20, false},    // one small table
		{50 << 10, 1 << 30, false}, // a full write-ahead log
		{2 << 20, 10 << 30, true},  // only MariaDB's system tables
		{1 << 30, 100 << 30, false},
		{10, 0, false}, // the size is unknown
	} {
		if got := workflow.CheckDumpSize(v, "shop", volumes.Part{}, tt.dump, tt.disk); (got != "") != tt.small {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestLastSuccessIsThatOfTheCurrentData(t *testing.T) {
	on := func(node, name string) []state.Volume {
		return []state.Volume{{Node: node, Kind: manifest.MountVolume, Name: name}}
	}
	for name, tt := range map[string]struct {
		saved    []state.Volume
		rejected []string
		want     string
	}{
		"the same volume":       {saved: on("n1", "pg"), rejected: []string{"n2"}, want: "abcd"},
		"before a move":         {saved: on("n2", "pg"), want: "abcd"},
		"an earlier release":    {want: "abcd"},
		"before a rename":       {saved: on("n1", "old")},
		"a rejected copy":       {saved: on("n2", "pg"), rejected: []string{"n2"}},
		"one of several copies": {rejected: []string{"n2"}},
	} {
		h := volumes.BackupHistory{
			Results: map[string]api.BackupResult{"": {Snapshot: "abcd"}}, Saved: map[string][]state.Volume{"": tt.saved},
		}
		if got := h.CurrentResult(volumes.Part{Node: "n1", Volumes: on("n1", "pg")}, tt.rejected).Snapshot; got != tt.want {
			t.Errorf("%s: the last snapshot is %q, want %q", name, got, tt.want)
		}
	}
}

func TestFailedRestoreStaysVisible(t *testing.T) {
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyLive}, shop)
	restore := func(fails volumes.OperationPhase, notice string) {
		t.Helper()
		w.fails = fails
		w.start(volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual})
		w.run(10 * time.Minute)
		w.expectNotice(notice)
	}
	restore(volumes.Preparing, api.ReasonRestoreFailed)
	restore("", "")
	restore(volumes.Preparing, api.ReasonRestoreFailed)
	w.run(volumestatus.FailedRestoreTime)
	w.expectNotice("")
}
