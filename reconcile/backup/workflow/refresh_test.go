package workflow_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func movedTag(service, digest string) []images.Ref {
	return []images.Ref{
		{Service: service, Container: service, Image: service + ":1", Digest: "sha256:" + digest},
	}
}

func (w *world) refresh(service, digest string) {
	if r, err := operate.Refresh(w.view(), images.Request{Stack: "shop", Images: movedTag(service, digest)}, w.now.Log); err == nil {
		w.apply(r.Changes)
	}
	w.run(0)
}

// expectDigest checks the digest of a service's running tasks and the one that a new task would get.
func (w *world) expectDigest(service, want string) {
	w.Helper()
	target := w.view().Services.Ref("shop/" + service).Value.Target
	got := []string{images.PinOf(w.view(), "shop", target, service)}
	for id := range w.view().TasksOf("shop/" + service) {
		if r, _ := w.view().Reports.Get(id); r.Value.Running() {
			got = append(got, r.Value.Images[service])
		}
	}
	if slices.ContainsFunc(got, func(digest string) bool { return digest != "sha256:"+want }) {
		w.Errorf("the pin and the tasks of %s have %v, want %s", service, got, want)
	}
}

// newBlockedRefresh returns a world in which the stopped snapshot for a refresh of db has failed.
func newBlockedRefresh(t *testing.T) *world {
	t.Helper()
	w := newWorld(t, manifest.Backup{BeforeUpdate: true}, shop+" env.A=1")
	w.push("b", shop)
	w.trace, w.fails = nil, volumes.Snapshotting
	w.refresh("db", "new")
	w.expect("preparing snapshotting db:1", status.Progressing)
	w.expectDigest("db", "db:1")
	return w
}

func TestRefreshKeepsTheOldDigestUntilASnapshotSucceeds(t *testing.T) {
	w := newBlockedRefresh(t)
	w.fails = ""
	w.run(workflow.RetryDelay)
	w.expect("preparing snapshotting db:1", status.Healthy)
	w.expectDigest("db", "new")
	for _, e := range volumes.RollbackPoints.All(w.view()) {
		if got := e.Value.Parts[0].Images["db"]; got != "db:1@sha256:db:1" {
			t.Errorf("the snapshot records the image %s", got)
		}
	}
}

func TestRefreshWaitsWithoutARunningTask(t *testing.T) {
	for _, service := range []string{"db", "seed"} {
		w := newWorld(t, manifest.Backup{BeforeUpdate: true}, shop+"\n  seed seed:1 job")
		w.apply(state.Item{state.Holds.Set("shop/user", state.Hold{})})
		w.run(0)
		w.fails = volumes.Snapshotting
		w.refresh(service, "new")
		w.expectDigest(service, service+":1")
		st, _ := status.OfStack(w.view(), "shop")
		if _, isAwaited := volumes.AwaitedGate(w.view(), w.view().Stacks.Ref("shop").Value); !isAwaited {
			t.Errorf("the refresh of %s awaits no snapshot", service)
		}
		for _, s := range st.Services {
			if s.Step == state.StepUpdating { // as after a commit, no update begins before the snapshot
				t.Errorf("during a refresh of %s, %s has the step %q", service, s.Name, s.Step)
			}
		}
		w.fails = ""
		w.run(workflow.RetryDelay)
		w.expectDigest(service, "new")
	}
}

func TestRefreshDuringASnapshotGetsItsOwn(t *testing.T) {
	w := newWorld(t, manifest.Backup{BeforeUpdate: true, Consistency: manifest.ConsistencyLive}, shop)
	w.hangs = volumes.Snapshotting
	w.refresh("db", "new")
	w.refresh("db", "newer")
	w.hangs = ""
	w.run(0)
	w.expect("snapshotting snapshotting db:1", status.Healthy)
	w.expectDigest("db", "newer")
}

func TestRestartWithANewDigestWaitsAndRestartsOnce(t *testing.T) {
	w := newWorld(t, manifest.Backup{BeforeUpdate: true, Consistency: manifest.ConsistencyLive}, shop)
	request := images.Request{Stack: "shop", Images: movedTag("db", "new"), IsRestart: true}
	refresh, err := operate.Refresh(w.view(), request, w.now.Log)
	w.must(err)
	svc := w.view().Services.Ref("shop/db").Value
	svc.Restart, svc.Step, svc.Started = 1, state.StepUpdating, w.now.Log
	w.apply(append(refresh.Changes, state.Set("shop/db", svc)))
	w.run(0)
	w.expect("snapshotting db:1", status.Healthy)
	w.expectDigest("db", "new")
}

func TestBlockedRefreshEnds(t *testing.T) {
	for name, tt := range map[string]struct {
		act           func(*world)
		trace, digest string
	}{
		"the tag moves back": {digest: "db:1", act: func(w *world) { w.refresh("db", "db:1") }},
		"beforeUpdate is turned off": {trace: "db:1", digest: "new", act: func(w *world) {
			w.policy.BeforeUpdate = false
			w.push("c", shop)
		}},
		"a commit keeps the image": {trace: "preparing snapshotting db:1 web:1", digest: "new", act: func(w *world) {
			w.fails = ""
			w.push("c", shop+" env.A=2")
		}},
		"a commit changes the image": {trace: "preparing snapshotting db:2", digest: "db:2", act: func(w *world) {
			w.fails = ""
			w.push("c", strings.ReplaceAll(shop, "db:1", "db:2"))
		}},
		"the stack is rolled back": {trace: "web:1", digest: "db:1", act: func(w *world) {
			st := w.view().Stacks.Ref("shop").Value
			first := st.History[len(st.History)-1]
			deployment.Follow(&st, state.Applied{Revision: first.Revision, Release: first.Release}, w.now.Log)
			st.Pinned = &state.Reason{ID: catalog.StackPinned}
			w.apply(state.Item{state.Set("shop", st)})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newBlockedRefresh(t)
			tt.act(w)
			w.run(workflow.RetryDelay)
			w.expect(tt.trace, status.Healthy)
			w.expectDigest("db", tt.digest)
		})
	}
}
