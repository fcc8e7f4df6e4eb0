package datasafety

import (
	"context"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// site is a node n1 with a real disk, and a task that mounts a named volume, an anonymous one and two data paths.
type site struct {
	control.Leader
	*testing.T
	state  *state.State
	format int
	watch  identityWatch
	stack  manifest.Stack
	spec   manifest.Service
	task   state.Task
}

const pgKey = "n1/volume/pg"

func newSite(t *testing.T, format int) *site {
	s := &site{T: t, state: state.New(), format: format}
	s.watch = newIdentityWatch("n1", volumeid.Dir(t.TempDir()), slog.New(slog.DiscardHandler))
	s.spec = manifest.Service{Name: "db", Replicas: 1, Containers: []manifest.Container{{Name: "db", Mounts: []manifest.Mount{
		{Kind: manifest.MountVolume, Source: "pg", Target: "/pg"},
		{Kind: manifest.MountData, Source: "files", Target: "/files"},
		{Kind: manifest.MountData, Source: "files/tmp", Target: "/tmp"},
	}}}}
	s.task = state.Task{ID: "shop/db.1.1", Stack: "shop", Service: "db", Slot: 1, Gen: 1, Node: "n1", Spec: "db",
		Desired: state.DesiredRun}
	s.apply(state.Item{
		state.Set("n1", state.Node{Name: "n1"}), state.Set("db", state.Spec{Service: s.spec}),
		state.Set("shop", state.Stack{Name: "shop", Applied: &state.Applied{Release: "r"}}),
		state.Set("shop/db", state.Service{Target: "db"}), state.Set(s.task.ID, s.task),
		state.Set(s.task.ID, state.Report{Phase: state.PhaseRunning, Volumes: map[string][]string{"db": {"/pg", "/log"}}}),
	})
	s.deploy(manifest.Stack{})
	var r recorder
	r.step(s.View())
	s.apply(r.step(s.View())...)
	s.shell(`for dir in volumes/pg data/shop/files/tmp anonymous/shop/db.1/log; do mkdir -p $dir; touch $dir/rows; done`)
	s.survey()
	return s
}

func (s *site) View() *state.View { return s.state.View() }

func (s *site) apply(items ...state.Item) {
	s.Helper()
	if len(items) == 0 {
		return
	}
	data, err := state.Encode(state.Command{Format: s.format, At: time.Unix(1, 0), Items: items})
	if err != nil {
		s.Fatal(err)
	}
	if res, err := s.state.Apply(s.View().Index+1, 1, data); err != nil || len(res.Refused) > 0 {
		s.Fatal(res, err)
	}
}

func (s *site) deploy(stack manifest.Stack) {
	s.stack, s.stack.Name = stack, "shop"
	s.apply(state.Item{state.Set("r", state.Release{Stack: s.stack, Services: map[string]string{"db": "db"}})})
}

func (s *site) shell(script string) {
	s.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = string(s.watch.disk.(volumeid.Dir))
	if out, err := cmd.CombinedOutput(); err != nil {
		s.Fatalf("%v: %s", err, out)
	}
}

func (s *site) survey() { s.apply(s.watch.survey(s.View())...) }

func (s *site) identities() (count int) {
	for range identity.Records.OnNode("n1").All(s.View()) {
		count++
	}
	return count
}

// expect checks that the task may start, or that the task and a critical notice name a problem.
func (s *site) expect(problem string) {
	s.Helper()
	err := s.watch.checkTask(s.View(), s.task, &s.spec, &s.stack) // it must not depend on the survey
	s.survey()
	notices := missingNotices(s.View(), plan.Now{})
	if problem == "" && (err != nil || len(notices) > 0) {
		s.Fatalf("got %v and %v, want no problem", err, notices)
	}
	if problem != "" && (err == nil || !strings.Contains(err.Error(), problem) || len(notices) != 1 ||
		notices[0].Severity != api.SeverityCritical) {
		s.Fatalf("got %v and %v, want %q", err, notices, problem)
	}
}

func (s *site) accept(key string) error {
	write := func(_ context.Context, w feature.Write) (api.Result, error) {
		s.apply(w.Items...)
		return api.Result{}, nil
	}
	_, err := accept(s.Context(), feature.Request{Operation: api.Operation{Volume: key}, Leader: s, Write: write}, struct{}{})
	return err
}

func TestChangesOnDisk(t *testing.T) {
	for name, tt := range map[string]struct{ script, problem string }{
		"nothing":                {"true", ""},
		"emptied by its task":    {"rm volumes/pg/rows", ""},
		"nested path deleted":    {"rm -r data/shop/files/tmp", ""},
		"disk copied":            {"mv volumes old; cp -a old volumes", ""},
		"directory copied":       {"mv volumes/pg old; cp -a old volumes/pg", ""},
		"disk not mounted":       {"mv volumes old; mkdir volumes", "does not exist"},
		"data path deleted":      {"rm -r data/shop", "does not exist"},
		"anonymous deleted":      {"rm -r anonymous/shop", "does not exist"},
		"volume not mounted":     {"mv volumes/pg old; mkdir volumes/pg", "empty directory"},
		"new file system":        {"mv volumes/pg old; mkdir -p volumes/pg/lost+found", "empty directory"},
		"other data":             {"mv volumes old; mkdir -p volumes/pg; touch volumes/pg/other", "other data"},
		"disk of another volume": {`sed -i 's/"id":"/&X/' volumes/.gitopsd-identity/*`, "other data"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, state.Format)
			s.shell(tt.script)
			s.expect(tt.problem)
			s.expect(tt.problem)
		})
	}
}

func TestWaysOutOfMissingData(t *testing.T) {
	restore := func(phase volumes.OperationPhase) func(*site) {
		return func(s *site) {
			vol, _ := s.View().Volumes.Get(pgKey)
			s.apply(state.Item{volumes.Operations.Set("op", volumes.Operation{
				Kind: volumes.Restore, Phase: phase, Parts: []volumes.Part{{Volumes: []state.Volume{vol.Value}}},
			})})
		}
	}
	for name, fix := range map[string]func(*site){
		"mounted": func(s *site) { s.shell("mv old volumes") },
		"accepted": func(s *site) {
			if err := s.accept(pgKey); err != nil {
				s.Fatal(err)
			}
		},
		"moved away": func(s *site) {
			vol, _ := s.View().Volumes.Get(pgKey)
			s.apply(workflow.Reassign(s.View(), volumes.Group{vol.Value}, "n2"))
			s.survey()
			s.apply(state.Item{state.Set(pgKey, vol.Value)})
		},
		"given a device": func(s *site) {
			s.deploy(manifest.Stack{Volumes: []manifest.Volume{{Name: "pg", Options: map[string]string{"type": "ext4"}}}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, state.Format)
			s.shell("mv volumes old")
			s.expect("does not exist")
			fix(s)
			s.expect("")
		})
	}
	s := newSite(t, state.Format)
	s.shell("mv volumes old")
	restore(volumes.Loading)(s)
	s.expect("")
	restore(volumes.Done)(s)
	s.expect("does not exist")
}

func TestDiskThatReturnsAfterAnEmptyStartIsNotUsedUnasked(t *testing.T) {
	s := newSite(t, state.Format)
	if err := s.accept(pgKey); api.KindOf(err) != api.Conflict {
		t.Errorf("accepting intact data: %v", err)
	}
	s.shell("mv volumes old")
	s.expect("does not exist")
	if err := s.accept(pgKey); err != nil {
		t.Fatal(err)
	}
	s.shell("mkdir -p volumes/pg; touch volumes/pg/new")
	s.expect("")
	s.shell("rm -r volumes; mv old volumes")
	s.expect("other data")
}

func TestAnotherDataRootIsOtherData(t *testing.T) {
	s, root := newSite(t, state.Format), t.TempDir()
	s.deploy(manifest.Stack{DataRoot: root})
	s.expect("")
	s.shell("mkdir " + root + "/files; touch " + root + "/files/rows")
	s.expect("")
	if entries, _ := os.ReadDir(root); len(entries) != 1 {
		t.Errorf("the stack's data root has %v", entries)
	}
	s.shell("rm -r " + filepath.Join(root, "files"))
	s.expect("does not exist")
}

func TestIdentitiesBeginWithTheUpgrade(t *testing.T) {
	s := newSite(t, state.CausesFormat-1)
	if s.identities() != 0 {
		t.Error("there are identities although an older node may lead")
	}
	s.format = state.Format
	s.deploy(s.stack)
	if s.survey(); s.identities() != 3 {
		t.Errorf("there are %d identities, want one for each outermost volume", s.identities())
	}
	if items := s.watch.survey(s.View()); len(items) > 0 {
		t.Errorf("an idle node proposes %s", manifest.Canonical(items))
	}
}

func TestUnreadableIdentityKeepsTheTaskWaiting(t *testing.T) {
	s := newSite(t, state.Format)
	s.apply(state.Item{state.Set(identity.Records.OnNode("n1").Key("volume/pg"), state.Record{Data: []byte(`{"id":7}`)})})
	s.expect("unreadable")
	if err := s.accept(pgKey); err != nil {
		t.Fatal(err)
	}
	s.expect("")
}

func TestForgottenVolumeOfARunningTaskIsRecordedAgain(t *testing.T) {
	for name, tt := range map[string]struct {
		change state.Change
		want   int
	}{
		"running":   {state.Set("n1", state.Node{}), 1},
		"node lost": {state.Set("n1", state.Node{Gone: &state.Gone{}}), 0},
		"updated":   {state.Set("shop/db", state.Service{Target: "next"}), 0},
		"replaced": {state.Set("shop/db.1.2", state.Task{
			ID: "shop/db.1.2", Stack: "shop", Service: "db", Slot: 1, Gen: 2, Node: "n2", Desired: state.DesiredReady,
		}), 0},
	} {
		s, r := newSite(t, state.Format), recorder{}
		vol, _ := s.View().Volumes.Get(pgKey)
		s.apply(state.Item{state.Delete[state.Volume](pgKey, vol.Version), tt.change})
		if first, second := r.step(s.View()), r.step(s.View()); len(first) != 0 || len(second) != tt.want {
			t.Errorf("%s: the steps record %d and %d volumes, want 0 and %d", name, len(first), len(second), tt.want)
		}
	}
}

func TestRollbackDoesNotHideTheWayOutOfALostNode(t *testing.T) {
	s := newSite(t, state.Format)
	s.apply(state.Item{state.Set("n1", state.Node{Name: "n1", Gone: &state.Gone{}})})
	for reason, want := range map[string]int{"task.node-awaited": 0, "task.start": 1} {
		s.apply(state.Item{state.Set("shop/db", state.Service{Target: "db", Reason: state.Reason{ID: reason}})})
		got := unreachableNotices(s.View(), plan.Now{})
		if len(got) != want || want > 0 && !strings.Contains(got[0].Action, "gitopsctl volume forget n1/") {
			t.Errorf("with the reason %s, got %+v", reason, got)
		}
	}
}

func TestHostPathThatGitHasMovedIsNotMissing(t *testing.T) {
	s := newSite(t, state.Format)
	for _, path := range []string{"/srv/old", "/srv/new"} {
		s.spec.Main().Mounts = []manifest.Mount{{Kind: manifest.MountBind, Source: path, Target: "/pg"}}
		s.apply(state.Item{state.Set(path, state.Spec{Service: s.spec})})
	}
	s.apply(state.Item{
		state.Set("r", state.Release{Stack: s.stack, Services: map[string]string{"db": "/srv/old"}}),
		state.Set("n1/bind/old", state.Volume{Node: "n1", Kind: manifest.MountBind, Name: "/srv/old"}),
		identity.Records.OnNode("n1").Set("bind/old", identity.Identity{Problem: "it does not exist"}),
	})
	for target, want := range map[string]int{"/srv/old": 1, "/srv/new": 0} {
		s.apply(state.Item{state.Set("shop/db", state.Service{Target: target})})
		if notices := missingNotices(s.View(), plan.Now{}); len(notices) != want {
			t.Errorf("with %s: got %v, want %d notices", target, notices, want)
		}
	}
}
