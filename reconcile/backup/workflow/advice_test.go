package workflow_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

const appWithData = "shop\n  app app:TAG volume=data"

func (w *world) assess() *alerting.Assessment {
	return alerting.Assess(w.view(), api.EvidenceIn(w.view(), w.now.Wall), w.now)
}

// nextStep returns the advice of `status` for the shop, and checks that `sync` gives the same.
func (w *world) nextStep() string {
	w.Helper()
	concerns, verdicts := api.Assess(w.view(), api.EvidenceIn(w.view(), w.now.Wall))
	next := api.Causes(concerns)[0].Next
	if got := verdicts[0].Explained().Next; got != next {
		w.Errorf("sync advises %q, and status %q", got, next)
	}
	return next
}

func TestStallWithoutACopyIsAdvisedToAbort(t *testing.T) {
	w := newUndoWorld(t, withTag(appWithData, "1"))
	w.checkpoints = false
	w.push("b", withTag(appWithData, "crash"))
	w.expectText(w.nextStep(), "see `gitopsctl logs shop/app`, and push a fix, or run `gitopsctl abort shop/app` to roll back anyway")
}

func TestOldVersionThatFailsAfterAnAbortIsAdvisedToRestore(t *testing.T) {
	w := newUndoWorld(t, withTag(appWithData, "1"))
	w.push("b", withTag(appWithData, "crash"))
	if stored := w.view().Stacks.Ref("shop").Value.Outcome.Reason.Message; strings.Contains(stored, "gitopsctl") {
		t.Errorf("the stored reason has a command: %s", stored)
	}
	w.crashingImage = "app:1"
	w.apply(operate.Abort(w.view(), "shop", "app", state.Reason{ID: "rollout.aborted", Message: "aborted"}, w.now.Log))
	w.run(0)
	next := w.nextStep()
	if w.expectText(next, "run `gitopsctl rollback shop --with-data`, which sets aside"); strings.Contains(next, "abort") {
		t.Errorf("it is advised to abort again: %s", next)
	}
}

func TestOfferThatAnEarlierReleaseStoredIsNotShown(t *testing.T) {
	w := newUndoWorld(t, withTag(appWithData+" action=rollback", "1"))
	w.push("b", withTag(appWithData+" action=rollback", "crash"))
	const offer = " (`gitopsctl rollback shop --with-data` restores the data from before)"
	stack, _ := w.view().Stacks.Get("shop")
	stack.Value.Outcome.Reason.Message += offer
	svc, _ := w.view().Services.Get("shop/app")
	svc.Value.Reason.Message += offer
	w.apply(state.Item{state.Set("shop", stack.Value), state.Set("shop/app", svc.Value)})
	concerns, verdicts := api.Assess(w.view(), api.EvidenceIn(w.view(), w.now.Wall))
	shown := fmt.Sprint(concerns, verdicts[0].Explained(), w.shopStatus())
	if w.expectText(shown, "may have changed its data"); strings.Contains(shown, "--with-data") {
		t.Errorf("the site is up, but: %s", shown)
	}
}

func TestRequestedRollbackWithDataIsNeitherSentNorAdvised(t *testing.T) {
	w := newUndoWorld(t, withTag(appWithData, "1"))
	w.push("b", withTag(appWithData, "crash"))
	op, _, err := volumestatus.PlanRollback(w.view(), "shop", "")
	w.must(err)
	w.fails = ""
	w.hangs = volumes.Swapping
	w.start(op)
	w.expectText(w.nextStep(), "wait for the operation")
	alerts := w.assess().Alerts
	if len(alerts) == 0 {
		t.Fatal("the stall has ended before the restore")
	}
	for _, a := range alerts {
		if !a.IntendedUntil.After(w.now.Log) {
			t.Errorf("%s is sent: %s", a.Title, a.Next)
		}
	}
}

func TestHintNamesAScheduledJobThatKeepsTheNewImage(t *testing.T) {
	const text = "shop\n  web app:WEB\n  worker app:TAG\n  report app:TAG schedule=0_3_*_*_*\n  cleanup app:1 schedule=0_4_*_*_*"
	w := newUndoWorld(t, strings.Replace(withTag(text, "1"), "WEB", "1", 1))
	w.push("b", strings.Replace(withTag(text, "2"), "WEB", "crash", 1))
	w.expectText(w.assess().Verdicts[0].Explained().Hint, "still on the new version: report, worker (")
}

func TestWarningNamesAllDataThatAVersionMayHaveChanged(t *testing.T) {
	const text = "shop\n  app app:TAG\n  db db:1 volume=rows\n  redis redis:7 volume=queue"
	w := newUndoWorld(t, withTag(text, "1"))
	w.push("b", withTag(text, "crash"))
	w.expectText(w.shopStatus().Outcome.Reason.Message, "may have changed the data of db, redis")
}

func TestOldImageDoesNotReturnToTheSharedStorageOfASingleWriter(t *testing.T) {
	for keys, want := range map[string]state.OutcomeKind{
		"": state.Stalled, "replicas=2": state.RolledBack, "action=rollback": state.RolledBack,
	} {
		text := "shop\n  app app:TAG shared=/mnt/nas " + keys
		w := newUndoWorld(t, withTag(text, "1"))
		w.push("b", withTag(text, "crash"))
		if got := w.view().Stacks.Ref("shop").Value.Outcome; got.Kind != want {
			t.Errorf("%q: got %s (%s), want %s", keys, got.Kind, got.Reason.Message, want)
		} else if want == state.Stalled {
			w.expectText(w.nextStep(), "push a fix, or run `gitopsctl abort shop/app` to roll back anyway")
		}
	}
}
