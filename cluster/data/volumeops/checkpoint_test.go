package volumeops

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/data/checkpointindex"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// expectDeployed checks the end of a bump, and why its volumes have no checkpoint.
func (s *testSite) expectDeployed(skipped map[string]string) {
	s.Helper()
	s.settle()
	outcome := s.status().Outcome
	all := state.CopiesOf(s.View(), "shop")
	if outcome.Kind != state.Deployed || len(all) != s.View().Volumes.Len() {
		s.Fatalf("the outcome is %+v, with the copies %+v", outcome, all)
	}
	for _, c := range all {
		why := skipped[c.Volume.Name]
		if c.Skipped != why || c.IsUsable() != (why == "") || !strings.Contains(outcome.Reason.Message, why) {
			s.Errorf("%s: got %+v with the note %q, want %q", c.Volume.Name, c, outcome.Reason.Message, why)
		}
	}
	left, err := os.ReadDir(diskRoot + "/n1/volumes/.gitopsd")
	if len(left) != len(all)-len(skipped) {
		s.Errorf("the work directory has %v (%v)", left, err)
	}
}

func TestBusyDatabaseGetsNoCheckpoint(t *testing.T) {
	isolate(t, func(d *disk) {
		s := newTestSite(t, d, nil, appWithDB)
		s.duringPause = func(expire func()) { expire() }
		bumpTo("2", appWithDB)(s)
		s.expectDeployed(map[string]string{"shop_rows": "could not be copied in time"})
		if _, plan, err := volumestatus.PlanRollback(s.View(), "shop", ""); err != nil || len(plan.Lacks) != 1 {
			t.Errorf("a rollback would not need --partial: %+v, %v", plan, err)
		}
	})
}

// interruptCopies has each fault strike another agent, when that reads the database.
func (s *testSite) interruptCopies(faults ...fault) {
	var last *testAgent
	s.arm(func(st step) fault {
		isCopying := st.fileCall.name == "read" && strings.Contains(st.name, "/volumes/shop_rows/")
		if !isCopying || len(faults) == 0 || last == s.agents["n1"] {
			return ""
		}
		next := faults[0]
		faults = faults[1:]
		last = s.agents["n1"]
		return next
	})
}

func TestCheckpointIsSkippedAfterTwoDeaths(t *testing.T) {
	const why = "could not be copied: the agent died twice while copying"
	isolate(t, func(d *disk) {
		for _, c := range []struct {
			faults    []fault
			isSkipped bool
		}{
			{[]fault{death}, false},
			{[]fault{cleanStop, cleanStop, cleanStop}, false},
			{[]fault{cleanStop, death, cleanStop, cleanStop}, false},
			{[]fault{death, death}, true},
			{[]fault{death, cleanStop, death}, true},
			{slices.Repeat([]fault{death}, 2*maxTicks), true},
		} {
			s := newTestSite(t, d, nil, appWithDB)
			s.interruptCopies(c.faults...)
			bumpTo("2", appWithDB)(s)
			if t.Log(c.faults[:min(len(c.faults), 4)]); c.isSkipped {
				s.expectDeployed(map[string]string{"shop_files": why, "shop_rows": why})
			} else {
				s.expectDeployed(nil)
			}
		}
	})
}

func TestSnapshotBeforeAnUpdateIsNeverSkipped(t *testing.T) {
	isolate(t, func(d *disk) {
		policy := *stoppedPolicy
		policy.BeforeUpdate = true
		s := newTestSite(t, d, &policy, appInVolume)
		deaths := 0
		s.arm(func(st step) fault {
			if !strings.Contains(st.name, "step-backup") {
				return ""
			}
			deaths++
			return death
		})
		bumpTo("2", appInVolume)(s)
		for range 3 {
			s.run()
			s.advance(time.Hour)
		}
		image := s.View().ServiceSpec(s.runningTasks()["app"].Spec).Main().Image
		if s.disarm(); deaths < 3 || image != "app:1" {
			t.Fatalf("after %d deaths, %s runs", deaths, image)
		}
		s.run()
		s.advance(time.Hour)
		s.expectDeployed(nil)
	})
}

// The node of a database may die while the task of another node starts without it.
func TestCheckpointThatWasOvertakenIsAGap(t *testing.T) {
	isolate(t, func(d *disk) {
		s := newTestSite(t, d, nil, appWithDB)
		bumpTo("2", appWithDB)(s)
		s.settle()
		store := s.agents["n1"].keeper.store
		for _, e := range store.List() {
			e.IsPartial = e.IsIndirect
			must(t, store.Put(e))
		}
		s.startAgent("n1")
		if all := state.CopiesOf(s.View(), "shop"); len(checkpoint.LackingParts(s.View(), all[0].ID)) != 1 {
			t.Errorf("a recovery would not need --partial: %+v", all)
		}
	})
}

func TestIndexOfEarlierReleasesOpens(t *testing.T) {
	store := checkpointindex.Store(t.TempDir())
	want := state.Copy{ID: "0123456789ab", Volume: state.Volume{Kind: "volume", Name: "shop_rows"}}
	must(t, store.Put(checkpointindex.Entry{Copy: want}))
	file := string(store) + "/copies" + checkpointindex.Name(&want) + ".json"
	for _, rest := range []string{"", `,"partial":true,"request":{"task":"shop/app.1.2"}`} {
		const stored = `{"id":"0123456789ab","kind":"checkpoint","stack":"shop","volume":{"kind":"volume","name":"shop_rows"},` +
			`"taken":"2026-01-01T00:00:00Z","created":"2026-01-01T00:00:00Z","path":"/copy/old","task":"shop/app.1.2"`
		must(t, os.WriteFile(file, []byte(stored+rest+"}"), 0o600))
		if all := store.List(); len(all) != 1 || !all[0].IsUsable() || all[0].IsPartial != (rest != "") || all[0].Attempts != 0 {
			t.Errorf("got %+v", all)
		}
	}
}
