package workflow_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var defaultPolicy = manifest.Backup{Default: true, MaxSize: 1000, Cron: "@daily"}

func (w *world) expectData(want string) {
	w.Helper()
	var got []string
	for _, d := range volumestatus.DataStatuses(w.view(), w.now, volumestatus.DataItems(w.view(), func(string) bool { return true }), nil) {
		got = append(got, d.Name+"="+string(d.State))
	}
	if strings.Join(got, " ") != want {
		w.Errorf("got %q, want %q", got, want)
	}
}

func TestDefaultStopsOneStackAtATime(t *testing.T) {
	w := newWorld(t, defaultPolicy, `shop
  db db:1 volume=data
  app app:1 bind=/srv/shop
  worker worker:1 bind=/srv/shop
  clock clock:1 bind=/etc/localtime
  web web:1
wiki
  wiki wiki:1 bind=/srv/wiki`)
	w.apply(state.Item{volumes.Repositories.Set("nas", api.Repository{StateRecipient: "key"})})
	w.expectData("/etc/localtime=excluded /srv/shop=unsaved /srv/wiki=unsaved shop_data=unsaved")
	const phases = "measuring preparing snapshotting "
	const shop, wiki, clusterState = phases + "app:1 db:1 worker:1 ", phases + "wiki:1 ", "snapshotting"
	for range 3 {
		w.trace = nil
		w.run(24 * time.Hour)
		if got := strings.Join(w.trace, " "); got != shop+wiki+clusterState && got != wiki+shop+clusterState {
			t.Errorf("got %q", got)
		}
	}
	if parts := coverage.PartsOf(w.view(), "shop"); len(parts) != 2 {
		t.Errorf("each directory must be saved once: %+v", parts)
	}
	w.expectNotice("")
	w.expectData("/etc/localtime=excluded /srv/shop=saved /srv/wiki=saved shop_data=saved")
	w.fails = volumes.Snapshotting
	w.run(24 * time.Hour)
	w.expectData("/etc/localtime=excluded /srv/shop=at-risk /srv/wiki=at-risk shop_data=at-risk")
}

func TestLargeDirectoryIsLeftOutUntilIncluded(t *testing.T) {
	const text, backup = "shop\n  db db:1 bind=/srv/media", "measuring preparing snapshotting db:1"
	w := newWorld(t, defaultPolicy, text)
	night := func(bytes int64, trace, notice string) {
		t.Helper()
		w.sizes = map[string]volumes.Size{"n1/bind/srv/media": {Bytes: bytes}}
		w.run(24 * time.Hour)
		w.expect(trace, status.Healthy)
		w.expectNotice(notice)
	}
	night(1001, "measuring snapshotting", catalog.BackupLeftOut)
	night(900, backup, "")
	night(1500, backup, "")
	night(9000, "measuring snapshotting", catalog.BackupLeftOut)
	night(9000, "measuring snapshotting", catalog.BackupLeftOut)
	w.expectData("/srv/media=unsaved")
	if parts := coverage.PartsOf(w.view(), "shop"); len(parts) != 1 || len(coverage.WithoutTooLarge(parts)) > 0 {
		t.Errorf("only its earlier snapshots must remain available: %+v", parts)
	}
	w.policy.Include = []string{"/data"}
	w.push("b", text)
	night(9000, backup, "")
}

func TestOwnPolicyGetsHostPathsOnRequest(t *testing.T) {
	for want, policy := range []manifest.Backup{{}, {MaxSize: 1000}} {
		w := newWorld(t, policy, "shop\n  db db:1 bind=/srv/db")
		if got := len(coverage.PartsOf(w.view(), "shop")); got != want {
			t.Errorf("%+v has %d parts, want %d", policy, got, want)
		}
	}
}

// The stack that is restored first must wait for the shared path, whichever of the two saves it.
func TestStacksThatShareAHostPathRecoverInAnyOrder(t *testing.T) {
	for _, order := range [][]string{{"shop", "wiki"}, {"wiki", "shop"}} {
		w := newWorld(t, defaultPolicy, "shop\n  db db:1 volume=own bind=/srv/both\nwiki\n  wiki wiki:1 volume=own bind=/srv/both")
		w.run(24 * time.Hour)
		lost, _ := w.view().Nodes.Get("n1")
		w.apply(state.Item{state.Delete[state.Node]("n1", lost.Version)})
		w.run(0)
		for _, stack := range order {
			part := coverage.PartsOf(w.view(), stack)[0]
			use := api.SnapshotUse{Snapshot: "0123abcd", Service: part.Service}
			for _, vol := range part.Volumes {
				use.Volumes = append(use.Volumes, volumes.Key(vol))
			}
			op, err := workflow.PlanRecovery(w.view(), w.now, stack, workflow.Recovery{SnapshotSelection: api.SnapshotSelection{Items: []api.SnapshotUse{use}}})
			w.must(err)
			op.ID = stack
			w.trace = nil
			w.apply(state.Item{volumes.CreateOperation(op, w.now)})
			w.run(0)
			if w.view().Volumes.Has("n1/bind/srv/both") && !slices.Equal(w.trace, []string{"preparing", "swapping"}) {
				t.Errorf("%v: before the shared path is back: %v", order, w.trace)
			}
		}
		for _, stack := range order {
			if st, _ := status.OfStack(w.view(), stack); st.Health != status.Healthy {
				t.Errorf("%v: %s is %s: %v", order, stack, st.Health, st.Reasons)
			}
		}
	}
}
