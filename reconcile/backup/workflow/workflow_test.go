package workflow_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// world runs the scheduler and the workflow with nodes that respond at once. The service db of the
// stack shop has the backup policy.
type world struct {
	snapshotTime time.Time // that nodes report, instead of the present
	*testing.T
	state         *state.State
	now           plan.Now
	policy        manifest.Backup
	fails, hangs  volumes.OperationPhase
	crashingImage string // besides those with the tag crash
	slowJobs      bool
	checkpoints   bool                    // the node takes them
	sizes         map[string]volumes.Size // by volume key
	rehearsed     string                  // the snapshot of the last rehearsal
	trace         []string                // starts of images, and phases that nodes worked on

	isUnreachable bool // the repository is why it fails

	isUploadSlow bool                  // that of a separate part does not end
	uploaded     *volumes.PartSnapshot // its result, instead of a snapshot
}

type daily struct{}

func (daily) Last(_, _ string, t time.Time) time.Time { return t.Truncate(24 * time.Hour) }
func (daily) Next(_, _ string, t time.Time) time.Time {
	return t.Truncate(24*time.Hour).AddDate(0, 0, 1)
}

func newWorld(t *testing.T, policy manifest.Backup, text string) *world {
	t.Helper()
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	if policy.Repository = "nas"; policy.Consistency == "" {
		policy.Consistency = manifest.ConsistencyStopped
	}
	w := &world{T: t, state: statetest.New(), policy: policy,
		now: plan.Now{Log: start, Wall: start, Calendar: daily{}}}
	w.apply(state.Item{state.Set("git", state.Source{Name: "git", Yes: true}),
		volumes.Repositories.Set("nas", api.Repository{})})
	w.setNode(1, state.Active)
	w.push("a", text)
	w.setNode(2, state.Active)
	w.trace = nil
	return w
}

func (w *world) view() *state.View { return w.state.View() }

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) apply(items ...state.Item) {
	if len(items) > 0 {
		data, err := state.Encode(state.Command{At: w.now.Log, Items: items})
		w.must(err)
		_, err = w.state.Apply(w.view().Index+1, 1, data)
		w.must(err)
	}
}

func (w *world) setNode(n int, availability state.Availability) {
	id := fmt.Sprint("n", n)
	w.apply(state.Item{state.Set(id, state.Node{
		Name: id, Block: fmt.Sprintf("10.%d.0.0/20", n), CPU: 4e9, Memory: 8 << 30 / manifest.Bytes(n),
		Availability: availability,
	})})
}

func (w *world) push(commit, text string) {
	in, err := scenario.Intake("git", commit, text)
	w.must(err)
	for i := range in.Bundle.Stacks {
		stack := &in.Bundle.Stacks[i]
		for k := range stack.Services {
			if s := &stack.Services[k]; s.Name == "db" || w.policy.Default {
				s.Backup, stack.HasBackups = new(w.policy), true
			}
		}
	}
	src, _ := w.view().Sources.Get("git")
	src.Value.Approved = in.Bundle.Revision.Commit
	w.apply(state.Item{state.Set("git", src.Value)})
	w.apply(accept.Revision(w.view(), in).Items...)
	w.run(0)
}

// run skips some time, and then runs for a minute.
func (w *world) run(skip time.Duration) {
	w.now.Log = w.now.Log.Add(skip)
	for range 60 {
		w.now.Log = w.now.Log.Add(time.Second)
		w.now.Wall = w.now.Log
		w.apply(decide.Decide(w.view(), w.now).Items...)
		items, _ := workflow.Step(w.view(), w.now, "n1", []string{"shop", "wiki"})
		w.apply(items...)
		w.runTasks()
		w.runAgents()
	}
}

func (w *world) runTasks() {
	for id, e := range w.view().Tasks.All() {
		if !volumes.IsReachable(w.view(), e.Value.Node) {
			continue
		}
		spec := w.view().ServiceSpec(e.Value.Spec)
		r := state.Report{Node: e.Value.Node, Phase: state.PhaseRunning, Health: state.HealthHealthy, Attempt: 1}
		if r.Images = e.Value.Images; len(r.Images) == 0 {
			r.Images = map[string]string{spec.Name: "sha256:" + spec.Main().Image}
		}
		switch {
		case e.Value.Desired == state.DesiredStop && w.isInHangingPhase():
		case e.Value.Desired == state.DesiredStop:
			r.Phase = state.PhaseGone
		case e.Value.Desired == state.DesiredReady:
			r.Phase = state.PhaseCreated
		case spec.Job() && !w.slowJobs:
			r.Phase = state.PhaseComplete
		case strings.HasSuffix(spec.Main().Image, ":crash"), spec.Main().Image == w.crashingImage:
			r.Phase = state.PhaseFailed
			r.Ended = state.Reason{ID: catalog.TaskExited, Message: "exit code 1"}
			r.Failures = 1
		case strings.HasSuffix(spec.Main().Image, ":slow"):
			r.Health = state.HealthStarting
		}
		if w.checkpoints {
			w.takeCheckpoint(e.Value)
		}
		if old, _ := w.view().Reports.Get(id); old.Value.Phase != r.Phase {
			if w.apply(state.Item{state.Set(id, r)}); r.Ready() {
				w.trace = append(w.trace, spec.Main().Image)
			}
		}
	}
}

// isInHangingPhase reports whether an operation waits for stops that the test withholds.
func (w *world) isInHangingPhase() bool {
	isAwaited := func(e state.Entry[volumes.Operation]) bool { return e.Value.Phase == w.hangs }
	return (w.hangs == volumes.Stopping || w.hangs == volumes.Aborting) && slices.ContainsFunc(volumes.AllOperations(w.view()), isAwaited)
}

func (w *world) runAgents() {
	for id, e := range volumes.Operations.All(w.view()) {
		op := &e.Value
		if op.Phase == volumes.RollingBack && w.hangs != volumes.RollingBack && !workflow.IsRolledBack(w.view(), op) {
			st, _ := w.view().Stacks.Get("shop")
			deployment.Follow(&st.Value, *op.Rollback, w.now.Log)
			st.Value.Pinned = &state.Reason{ID: catalog.StackPinned}
			w.apply(state.Item{state.Set("shop", st.Value)})
		}
		for _, node := range op.PendingNodes(w.view()) {
			if !volumes.IsReachable(w.view(), node) {
				continue
			}
			if op.Phase == w.hangs || (op.Phase == volumes.Loading && op.Parts[0].ReadyTask(w.view(), "shop") == nil) {
				continue
			}
			isUpload := op.IsSeparateBackup() && op.Phase == volumes.Preparing
			if isUpload && w.isUploadSlow {
				continue
			}
			snapshot := volumes.PartSnapshot{ID: id, Time: cmp.Or(w.snapshotTime, w.now.Wall),
				Dump: op.Parts[0].Policy.Consistency == manifest.ConsistencyDump}
			if w.uploaded != nil && (isUpload || op.IsSeparateBackup() && op.Phase == volumes.Cleaning && w.uploaded.ID != "") {
				snapshot = *w.uploaded
			}
			r := volumes.OperationReport{Phase: op.Phase, Done: true, Snapshots: map[int]volumes.PartSnapshot{0: snapshot}, Sizes: w.sizes}
			for i := 1; i < len(op.Parts) && w.policy.Default; i++ {
				r.Snapshots[i] = snapshot
			}
			if op.Rehearse {
				r.Snapshots, w.rehearsed = nil, op.Parts[0].Snapshot.ID
			}
			if op.Phase == w.fails {
				r.Error = "disk full"
				r.IsUnreachable = w.isUnreachable
			}
			if w.apply(state.Item{volumes.OperationReports.OnNode(node).Set(id, r)}); op.Phase != volumes.Cleaning {
				w.trace = append(w.trace, string(op.Phase))
			}
		}
	}
}

func (w *world) start(op volumes.Operation) {
	op.ID, op.Stack = fmt.Sprint("op", w.view().Index), "shop"
	if op.Parts == nil {
		op.Parts = coverage.PartsOf(w.view(), "shop")
	}
	w.apply(state.Item{volumes.CreateOperation(op, w.now)})
	w.run(0)
}

// expect checks the trace since the last call, and the health of the stack.
func (w *world) expect(trace string, health status.Health) {
	w.Helper()
	st, _ := status.OfStack(w.view(), "shop")
	if got := strings.Join(w.trace, " "); got != trace || st.Health != health {
		w.Errorf("got %q, %s (%v); want %q, %s", got, st.Health, st.Reasons, trace, health)
	}
	w.trace = nil
}

func (w *world) expectNotice(id string) {
	w.Helper()
	if got := append(volumestatus.Notices(w.view(), w.now), api.Notice{})[0]; got.ID != id {
		w.Errorf("got notice %v, want %q", got, id)
	}
}

const shop = "shop\n  db db:1 volume=data\n  web web:1"

func TestHoldsHaveIndependentOwnersAndNoDeadline(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, shop+"\n  seed seed:1 job")
	w.apply(state.Item{state.Holds.Set("shop/user", state.Hold{})})
	version := w.view().Index
	w.run(0)
	w.start(volumes.Operation{Kind: volumes.Backup})
	w.expect("snapshotting", status.Suspended)
	w.push("b", "shop\n  db db:1 volume=data\n  web web:2 rollout-deadline=5m\n  seed seed:1 job")
	w.run(time.Hour)
	w.expect("", status.Suspended)
	w.apply(state.Item{state.Holds.Delete("shop/user", version)})
	w.run(0)
	w.expect("db:1 web:2", status.Healthy)
}

func TestStoppedServiceStartsAgain(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, shop)
	w.setNode(1, state.Paused)
	for phase, trace := range map[volumes.OperationPhase]string{volumes.Preparing: "preparing", volumes.Snapshotting: "preparing snapshotting db:1"} {
		w.fails = phase
		w.start(volumes.Operation{Kind: volumes.Backup})
		w.expect(trace, status.Healthy)
		w.expectNotice(catalog.BackupFailed)
	}
	w.fails, w.hangs = "", volumes.Snapshotting
	w.start(volumes.Operation{Kind: volumes.Backup})
	w.expect("preparing", status.Suspended)
	w.run(time.Hour)
	w.expect("db:1", status.Healthy)
	w.hangs = ""
	w.start(volumes.Operation{Kind: volumes.Backup})
	w.expectNotice("")
}

func TestScheduledBackupWaitsForAJobThatStartsDuringTheUpload(t *testing.T) {
	w := newWorld(t, manifest.Backup{Cron: "@daily"}, shop)
	w.hangs, w.slowJobs = volumes.Preparing, true
	w.run(24 * time.Hour)
	w.push("b", shop+"\n  report report:1 job volume=data")
	w.hangs = ""
	for _, running := range []bool{true, false} {
		w.slowJobs = running
		if w.run(0); slices.Contains(w.trace, string(volumes.Snapshotting)) == running {
			t.Errorf("job running: %t, trace: %v", running, w.trace)
		}
	}
}

func TestScheduleRunsOnceAndStopsOneReplicaAtATime(t *testing.T) {
	w := newWorld(t, manifest.Backup{Cron: "@daily", ClusterState: true}, "shop\n  db db:1 replicas=2 anonymous=/data")
	w.now.Wall = w.now.Wall.AddDate(0, 0, 3)
	w.expectNotice(catalog.BackupOverdue)
	w.run(72 * time.Hour)
	w.run(time.Hour)
	w.expect("preparing snapshotting db:1 preparing snapshotting db:1 snapshotting", status.Healthy)
	w.expectNotice("")
	w.push("b", "shop\n  web web:1")
	for key, e := range w.view().Volumes.All() { // the last results stay as long as their volumes
		w.apply(state.Item{state.Delete[state.Volume](key, e.Version)})
	}
	if w.run(25 * time.Hour); w.view().Records.Len() != 1 {
		t.Errorf("%d records are left besides the repository", w.view().Records.Len()-1)
	}
}

func TestUpdateOfAPartlyDeployedStackTakesASnapshot(t *testing.T) {
	policy := manifest.Backup{BeforeUpdate: true, Consistency: manifest.ConsistencyLive}
	w := newWorld(t, policy, shop+"\n  big big:1 reserve=64GiB")
	w.push("b", strings.ReplaceAll(shop, "db:1", "db:2"))
	w.expect("snapshotting db:2", status.Healthy)
}

func TestUpdateWaitsForItsSnapshot(t *testing.T) {
	w := newWorld(t, manifest.Backup{BeforeUpdate: true, Consistency: manifest.ConsistencyLive}, shop)
	w.push("b", shop+" env.A=1")
	w.expect("web:1", status.Healthy)
	w.fails = volumes.Snapshotting
	w.push("c", strings.ReplaceAll(shop, "web:1", "web:2"))
	w.expect("snapshotting", status.Progressing)
	w.fails = ""
	w.run(workflow.RetryDelay)
	w.expect("snapshotting web:2", status.Healthy)

	w.hangs = volumes.Snapshotting
	w.refresh("db", "new")
	w.hangs = ""
	w.run(0)
	w.expect("snapshotting db:1", status.Healthy)
}

func TestRollbackNeverStartsTheNewImageOnRestoredData(t *testing.T) {
	version := func(n int) string {
		return fmt.Sprintf("shop pre=migrate\n  db db:%d volume=data\n  migrate migrate:%[1]d job", n)
	}
	w := newWorld(t, manifest.Backup{BeforeUpdate: true, Consistency: manifest.ConsistencyLive}, version(1))
	w.push("b", version(2))
	w.push("c", version(3))
	w.expect("snapshotting migrate:2 db:2 snapshotting migrate:3 db:3", status.Healthy)
	op, plan, err := volumestatus.PlanRollback(w.view(), "shop", "a")
	w.must(err)
	first := volumes.SortedOperations(w.view(), volumes.RollbackPoints, "")[0]
	if plan.Backup != first.Value.ID || op.Parts[0].Images["db"] != "db:1@sha256:db:1" {
		t.Errorf("chose %+v with %v", plan, op.Parts[0].Images)
	}
	w.start(op)
	w.expect("preparing swapping db:1 migrate:1", status.Healthy)
	w.apply(state.Item{volumes.RollbackPoints.Delete("shop/"+plan.Backup, first.Version)})
	if _, plan, err = volumestatus.PlanRollback(w.view(), "shop", "a"); err == nil {
		t.Errorf("offered data that a newer image has changed: %+v", plan)
	}
}

func TestDumpLoadsWithoutClientsAndRevertsOnFailure(t *testing.T) {
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyDump}, shop)
	for phase, trace := range map[volumes.OperationPhase]string{
		"":               "preparing swapping db:1 loading web:1",
		volumes.Swapping: "preparing swapping reverting db:1 web:1",
		volumes.Loading:  "preparing swapping db:1 loading reverting db:1 web:1",
	} {
		w.fails = phase
		w.start(volumes.Operation{Kind: volumes.Restore})
		w.expect(trace, status.Healthy)
	}
}

func TestLastSnapshotCoversAServiceThatAwaitedPruning(t *testing.T) {
	const settings = "settings prune-volumes=on\n"
	w := newWorld(t, manifest.Backup{}, settings+shop)
	w.fails = volumes.Snapshotting
	w.push("b", settings+"shop\n  web web:1\n  big big:1 reserve=64GiB")
	w.expectNotice("")
	w.push("c", settings+"other\n  web web:1")
	w.expectNotice(catalog.BackupFailed)
}

func TestPruningWaitsForALastSnapshot(t *testing.T) {
	const settings = "settings prune-volumes=on\n"
	for _, next := range []string{"shop\n  web web:1", "other\n  web web:1"} {
		w := newWorld(t, manifest.Backup{}, settings+shop)
		key, _, _ := w.view().Volumes.Last()
		w.fails = volumes.Snapshotting
		expect := func(when string, wantMarked, wantWaits bool) {
			t.Helper()
			_, waits := state.FinalSnapshots.Get(w.view(), key)
			if isMarked := w.view().Volumes.Ref(key).Value.Removing != nil; isMarked != wantMarked || waits != wantWaits {
				t.Errorf("%q, %s: marked for deletion: %t, waits for a snapshot: %t", next, when, isMarked, waits)
			}
		}
		w.push("b", settings+next)
		w.expectNotice(catalog.BackupFailed)
		expect("while the snapshot fails", true, true)
		w.push("c", settings+shop)
		expect("after a revert", false, false)
		if st, _ := status.OfStack(w.view(), "shop"); st.Health != status.Healthy {
			t.Errorf("%q: after a revert, the stack is %s: %v", next, st.Health, st.Reasons)
		}
		w.push("d", settings+next)
		expect("after pruning again", true, true)
		w.fails = ""
		w.run(workflow.RetryDelay)
		expect("after the snapshot", true, false)
	}
}

func TestHoldsCoverVolumesFrom(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, "shop\n  db db:1 anonymous=/data\n  web web:1 replicas=2")
	_, rel := coverage.Applied(w.view(), "shop")
	web := w.view().ServiceSpec(rel.Services["web"])
	web.Containers[0].VolumesFrom = []manifest.ContainerRef{{Service: "db", Container: "db"}}
	op := volumes.Operation{Kind: volumes.Restore, Stack: "shop", Parts: coverage.PartsOf(w.view(), "shop")}
	if got := len(workflow.RunningUsers(w.view(), &op)); got != 3 {
		t.Errorf("a restore stops %d tasks, want 3", got)
	}
}

func TestMove(t *testing.T) {
	for services, want := range map[string]string{
		"db db:1 volume=a:/a volume=b:/b\n  x x:1 volume=b:/b data=c\n  y y:1 volume=d": "moved 3",
		"db db:1 replicas=3 anonymous=/data":                                            "moved 1",
		"db db:1 anonymous=/a bind=/srv":                                                "host paths",
		"db db:1 global volume=a":                                                       "global",
		"db db:1 volume=a reserve=6GiB":                                                 "could not start",
	} {
		w := newWorld(t, manifest.Backup{}, "shop\n  "+services)
		op, err := workflow.PlanMove(w.view(), w.now, volumes.Key(coverage.PartsOf(w.view(), "shop")[0].Volumes[0]), "")
		got := fmt.Sprint(err)
		if err == nil {
			w.start(op)
			moved := 0
			for range w.view().Volumes.Below("n2/") {
				moved++
			}
			got = fmt.Sprint("moved ", moved)
			w.trace = slices.DeleteFunc(w.trace, func(s string) bool { return s == "x:1" })
			w.expect("preparing syncing db:1", status.Healthy)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", services, got, want)
		}
	}
}

func TestReplicaThatWasScaledAwayNeedsNoDump(t *testing.T) {
	const db = "shop\n  db db:1 anonymous=/data replicas="
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyDump}, db+"2")
	w.push("b", db+"1")
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
	if got := volumes.AllOperations(w.view())[0].Value.Parts[1].Policy.Consistency; got != manifest.ConsistencyStopped {
		t.Errorf("the second replica has the consistency %s", got)
	}
}

func TestExpired(t *testing.T) {
	all := []api.Snapshot{
		{ID: "other-cluster", Cluster: "old"}, {ID: "other-replica", Replica: "2"}, {ID: "update", Trigger: volumes.Update},
		{ID: "lost1", NodeID: "lost"}, {ID: "lost2", NodeID: "lost"},
		{ID: "dropped", Volumes: map[string]string{"v": "/v"}},
		{ID: "a"}, {ID: "b"}, {ID: "c"}, {ID: "latest"}, {ID: "future"},
	}
	for i := range all {
		all[i].Time = time.Unix(int64(i), 0)
	}
	for _, tt := range []struct {
		last   int
		within time.Duration
		want   string
	}{{0, 0, ""}, {2, 0, "b a lost1"}, {0, 1, "c b a lost1"}, {2, 2500 * time.Millisecond, "a lost1"}} {
		policy := manifest.Backup{KeepLast: tt.last, KeepWithin: manifest.Duration(tt.within)}
		if got := strings.Join(workflow.Expired(all, all[9], policy), " "); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
		if got := workflow.Expired(all, api.Snapshot{ID: "missing"}, policy); len(got) > 0 {
			t.Errorf("expired %v without a good snapshot", got)
		}
	}
}

func TestAFailedBackupSaysHowToEndItsNotice(t *testing.T) {
	w := newWorld(t, manifest.Backup{}, shop)
	w.fails = volumes.Preparing
	w.start(volumes.Operation{Kind: volumes.Backup})
	w.expect("preparing", status.Healthy)
	if got := volumestatus.Notices(w.view(), w.now)[0]; !strings.Contains(got.Next, "`gitopsctl volume backup shop`") {
		t.Errorf("got %v", got)
	}
}
