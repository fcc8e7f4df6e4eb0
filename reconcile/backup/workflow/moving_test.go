package workflow_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The ways to put shop on a node. NODE stands for its name.
var placements = map[string]string{
	"listed":      "shop listed=NODE\n  db db:TAG volume=data",
	"constrained": "shop\n  db db:TAG volume=data node=NODE",
}

func policyFor(repository string) *manifest.Backup {
	return &manifest.Backup{Repository: repository, Consistency: manifest.ConsistencyLive, Cron: "@daily"}
}

// newMovingWorld returns a world with two restricted workers, each with a repository named after it, and shop on n1.
func newMovingWorld(t *testing.T, text string, policy *manifest.Backup) *world {
	t.Helper()
	w := newWorld(t, manifest.Backup{}, "wiki\n  web web:1")
	for id, e := range w.view().Nodes.All() {
		e.Value.Restricted = true
		w.apply(state.Item{state.Set(id, e.Value), volumes.Repositories.Set("of-"+id, api.Repository{URL: "/of-" + id})})
	}
	w.pushTo("b", withTag(text, "1"), "n1", policy)
	return w
}

// pushTo commits a text for a node. All services get the policy, which may be nil.
func (w *world) pushTo(commit, text, node string, policy *manifest.Backup) {
	in, err := scenario.Intake("git", commit, strings.ReplaceAll(text, "NODE", node))
	w.must(err)
	stack := &in.Bundle.Stacks[0]
	stack.HasBackups = policy != nil
	for i := range stack.Services {
		stack.Services[i].Backup = policy
		stack.Services[i].Node = stack.Node
	}
	src, _ := w.view().Sources.Get("git")
	src.Value.Approved = in.Bundle.Revision.Commit
	w.apply(state.Item{state.Set("git", src.Value)})
	w.apply(accept.Revision(w.view(), in).Items...)
	w.run(0)
}

func (w *world) planMoveToN2() volumes.Operation {
	w.Helper()
	op, err := workflow.PlanMove(w.view(), w.now, "n1/volume/shop_data", "n2")
	w.must(err)
	return op
}

// expectRepositories checks which node may use which repository, and that no operation has used that of another node.
func (w *world) expectRepositories(want string) {
	w.Helper()
	var got []string
	for _, p := range coverage.CandidatesOf(w.view(), "shop") {
		got = append(got, p.Node+":"+p.Policy.Repository)
	}
	if strings.Join(got, " ") != want {
		w.Errorf("the parts are %q, want %q", got, want)
	}
	for _, e := range volumes.AllOperations(w.view()) {
		for _, p := range e.Value.Parts {
			if e.Value.Kind == volumes.Backup && p.Policy.Repository != "of-"+p.Node {
				w.Errorf("a backup (%s) has given %s repository %s", e.Value.Trigger, p.Node, p.Policy.Repository)
			}
		}
	}
}

func (w *world) countBackups(trigger string) (count int) {
	for _, e := range volumes.AllOperations(w.view()) {
		if op := e.Value; op.Kind == volumes.Backup && op.Trigger == trigger && op.IsDecided() && op.Error == "" {
			count++
		}
	}
	return count
}

func TestWaitingStackKeepsItsPolicyUntilItsDataHasMoved(t *testing.T) {
	for name, text := range placements {
		for kind, change := range map[string]func(*manifest.Backup){
			"own":           func(*manifest.Backup) {},
			"default":       func(b *manifest.Backup) { b.Default = true },
			"before update": func(b *manifest.Backup) { b.BeforeUpdate = true },
		} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				w, next := newMovingWorld(t, text, policyFor("of-n1")), policyFor("of-n2")
				change(next)
				w.pushTo("c", withTag(text, "2"), "n2", next)
				w.expectText(w.shopStatus().Outcome.Reason.Message, "volume move")
				w.run(24 * time.Hour)
				w.expectRepositories("n1:of-n1")
				w.expectNotice("")
				w.expectData("shop_data=saved")

				w.start(w.planMoveToN2())
				w.expectRepositories("n2:of-n2")
				if got := w.shopStatus().Outcome; got.Kind != state.Deployed {
					t.Errorf("after the move, the outcome is %+v", got)
				}
			})
		}
	}
}

func TestRefusedMoveOfAListedStackNamesTheEdit(t *testing.T) {
	for _, to := range []string{"n2", ""} { // a drain names no node
		w := newMovingWorld(t, placements["listed"], nil)
		_, err := workflow.PlanMove(w.view(), w.now, "n1/volume/shop_data", to)
		w.expectText(fmt.Sprint(err), "list it for the new node under nodes: in gitops.yaml")
		if api.KindOf(err) != api.Conflict {
			t.Errorf("a drain would go on after %v", err)
		}
	}
}

func TestSnapshotBeforeAMovingUpdateUsesTheOldRepository(t *testing.T) {
	for name, text := range placements {
		t.Run(name, func(t *testing.T) {
			old, next := policyFor("of-n1"), policyFor("of-n2")
			old.BeforeUpdate = true
			next.BeforeUpdate = true
			w := newMovingWorld(t, text, old)
			w.pushTo("c", withTag(text, "2"), "n2", next)
			if got := w.countBackups(volumes.Update); got != 1 {
				t.Errorf("%d snapshots precede the update", got)
			}
			w.start(w.planMoveToN2())
			w.expectRepositories("n2:of-n2")

			op, _, err := volumestatus.PlanRollback(w.view(), "shop", "")
			w.must(err)
			w.start(op)
			w.expectText(w.last().Error, "restricted worker n2 may not use repository of-n1")
		})
	}
}

func TestWaitingStackKeepsThePolicyOfAServiceThatGitHasRenamed(t *testing.T) {
	text := placements["listed"]
	w := newMovingWorld(t, text+"\n  web web:1 volume=pages", policyFor("of-n1"))
	w.pushTo("c", withTag(text, "1")+"\n  site web:1 volume=pages", "n2", policyFor("of-n2"))
	w.expectRepositories("n1:of-n1 n1:of-n1")
}

func TestWaitingStackWithoutABackupSaysSo(t *testing.T) {
	for name, c := range map[string]struct {
		old          *manifest.Backup
		parts, cause string
	}{
		"no policy":     {nil, "", "shop/db has no backup until its data has moved"},
		"no repository": {policyFor("of-n1"), "n1:of-n1", "repository of-n1 does not exist"},
	} {
		t.Run(name, func(t *testing.T) {
			text := placements["listed"]
			w := newMovingWorld(t, text, c.old)
			e, _ := volumes.Repositories.Get(w.view(), "of-n1")
			w.apply(state.Item{volumes.Repositories.Delete("of-n1", e.Version)})
			w.pushTo("c", withTag(text, "1"), "n2", policyFor("of-n2"))
			w.run(24 * time.Hour)
			w.expectRepositories(c.parts)
			w.expectText(fmt.Sprint(volumestatus.Notices(w.view(), w.now)), c.cause)
			w.start(w.planMoveToN2())
			w.run(24 * time.Hour)
			w.expectNotice("")
			w.expectData("shop_data=saved")
		})
	}
}

func TestBackupThatWaitsForAMoveUsesTheNewRepository(t *testing.T) {
	text := placements["listed"]
	w := newMovingWorld(t, text, policyFor("of-n1"))
	w.pushTo("c", withTag(text, "1"), "n2", policyFor("of-n2"))
	w.hangs = volumes.Preparing
	w.start(w.planMoveToN2())
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
	w.hangs = ""
	w.run(0)
	w.expectRepositories("n2:of-n2")
	w.expectData("shop_data=saved")
}

func TestPolicyOfAStackThatStaysAppliesAtOnce(t *testing.T) {
	for name, text := range placements {
		t.Run(name, func(t *testing.T) {
			w, next := newMovingWorld(t, text, policyFor("nas")), policyFor("of-n1")
			next.BeforeUpdate = true
			w.pushTo("c", withTag(text, "2"), "n1", next)
			w.expectRepositories("n1:of-n1")
			if got := w.countBackups(volumes.Update); got != 1 {
				t.Errorf("%d snapshots precede the update", got)
			}
		})
	}
}

// surveyEmptyDirectories lets each node find that no directory has a snapshot.
func (w *world) surveyEmptyDirectories() {
	for node := range w.view().Nodes.All() {
		w.apply(workflow.SurveyDirectories(w.view(), node, func(string, string) bool { return true })...)
	}
}

func TestAnotherRepositoryLacksNoSnapshot(t *testing.T) {
	text := placements["listed"]
	w, next := newMovingWorld(t, text, policyFor("of-n1")), policyFor("of-n2")
	next.Verify = &manifest.BackupVerify{Cron: "@daily"}
	next.Cron = ""
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
	w.pushTo("c", withTag(text, "1"), "n2", next)
	w.start(w.planMoveToN2())
	w.surveyEmptyDirectories()
	w.run(24 * time.Hour)
	w.expectNotice("")
	w.expectData("shop_data=unsaved")
	if got := workflow.ExpectedSnapshots(w.view(), api.Repository{Name: "of-n2"}, "n2"); len(got) > 0 || w.rehearsed != "" {
		t.Errorf("the new repository must have %v, and %q was rehearsed", got, w.rehearsed)
	}
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
	w.surveyEmptyDirectories()
	w.expectNotice(catalog.BackupSnapshotMissing)
}

func TestEachReplicaStartsAnewInAnotherRepository(t *testing.T) {
	const text = "shop\n  db db:TAG replicas=2 anonymous=/data node=NODE"
	w := newMovingWorld(t, text, policyFor("nas"))
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual, Parts: coverage.PartsOf(w.view(), "shop")[1:]})
	w.pushTo("c", withTag(text, "1"), "n1", policyFor("of-n1"))
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual, Parts: coverage.PartsOf(w.view(), "shop")[:1]})
	if got := volumestatus.Backups(w.view(), w.now, "shop"); got[0].Snapshot == "" || got[1].Snapshot != "" {
		t.Errorf("got %+v, want a snapshot of only the first replica", got)
	}
}

func TestDirectoryOfTheNewNodeLacksTheSnapshotBecauseOfTheMove(t *testing.T) {
	text := placements["listed"]
	w := newMovingWorld(t, text, policyFor("of-n1"))
	w.start(volumes.Operation{Kind: volumes.Backup, Trigger: volumes.Manual})
	w.pushTo("c", withTag(text, "1"), "n2", policyFor("of-n1"))
	w.start(w.planMoveToN2())
	w.surveyEmptyDirectories()
	w.expectText(fmt.Sprint(volumestatus.Notices(w.view(), w.now)), "its data has moved from n1")
}

func TestPlanOfAnotherSourceLeavesOutAWaitingMove(t *testing.T) {
	for name, text := range placements {
		t.Run(name, func(t *testing.T) {
			w := newMovingWorld(t, text, nil)
			w.pushTo("c", withTag(text, "2"), "n2", nil)
			w.apply(state.Item{state.Set("team", state.Source{Name: "team"})})
			in, err := scenario.Intake("team", "d", "blog\n  web web:1")
			w.must(err)
			plan, err := decide.Forecast(w.view(), in, w.now)
			w.must(err)
			stacks := ""
			for _, step := range plan.Steps {
				stacks += step.Stack
			}
			if !strings.Contains(stacks, "blog") || strings.Contains(stacks, "shop") {
				t.Errorf("the steps are for %q: %+v", stacks, plan.Steps)
			}
		})
	}
}
