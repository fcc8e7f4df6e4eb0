package verdict

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestNextStepAfterAFailedUpdate(t *testing.T) {
	taken := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		outcome state.OutcomeKind
		update  status.Update
		want    string     // the start of the advice
		steps   []StepKind // the buttons
	}{
		"late crash": {
			state.Deployed, status.Update{Phase: status.UpdateCrashed},
			"if it keeps crashing, push a fix, or run `gitopsctl rollback shop`", []StepKind{StepRollback},
		},
		"late crash with data, before later commits": {
			state.Deployed, status.Update{Phase: status.UpdateCrashed, Checkpoint: taken, Back: "0123456789"},
			"if it keeps crashing, push a fix, or run `gitopsctl rollback shop 01234567 --with-data`, which sets aside the writes " +
				"since 2001-09-09T01:46:40Z; `gitopsctl rollback shop 01234567` keeps the data as it is, which the old version may",
			[]StepKind{StepRollbackData, StepRollback},
		},
		"failed migration": {
			state.Stalled, status.Update{Phase: status.UpdateOpen, Checkpoint: taken},
			"push a fix, or run `gitopsctl rollback shop --with-data`", []StepKind{StepRollbackData},
		},
		"incomplete copy": {
			state.Stalled, status.Update{Phase: status.UpdateOpen, Lacks: []string{"shop_rows is too large"}},
			"push a fix, or restore a backup: shop_rows is too large, so `gitopsctl rollback shop --with-data --partial`", nil,
		},
		"no copy": {
			state.Stalled, status.Update{Phase: status.UpdateOpen},
			"see `gitopsctl logs shop/web`; push a fix, or run `gitopsctl retry shop` if the commit is right",
			[]StepKind{StepRetry},
		},
		"migrating": {
			state.Stalled, status.Update{Phase: status.UpdateMigrating, Checkpoint: taken}, "wait, ", []StepKind{StepRollbackData},
		},
	} {
		c.update.Service, c.update.From, c.update.To = "web", "app:1", "app:2"
		why := state.Reason{ID: catalog.TaskExited, Message: "exited with code 1"}
		task := status.TaskStatus{Report: state.Report{Failures: 2, Reason: why, Ended: why}}
		svc := status.ServiceStatus{
			Stack: "shop", Name: "web", Health: status.Degraded, Desired: 1, Reason: why, Tasks: []status.TaskStatus{task},
		}
		if c.outcome == state.Stalled {
			svc.Step = state.StepPaused
		}
		got := Concerns(Evidence{Stacks: []status.StackStatus{{
			Name: "shop", Outcome: state.Outcome{Kind: c.outcome}, Services: []status.ServiceStatus{svc},
			Updates: []status.Update{c.update},
		}}})[0]
		hasKind := func(step Step, kind StepKind) bool { return step.Kind == kind }
		if !strings.HasPrefix(got.Next, c.want) || !slices.EqualFunc(got.Steps, c.steps, hasKind) {
			t.Errorf("%s: next %q, steps %+v", name, got.Next, got.Steps)
		}
		if got.Update != "web, from app:1 to app:2" || got.Now != "down: web has no ready task" {
			t.Errorf("%s: update %q, now %q", name, got.Update, got.Now)
		}
	}
}

func TestDeploymentIDChangesWithTheResult(t *testing.T) {
	first := state.Outcome{Revision: manifest.Revision{Commit: "a"}, Release: "r", Kind: state.Stalled}
	for _, later := range []state.Outcome{
		{Revision: manifest.Revision{Commit: "b"}, Release: "r", Kind: state.Stalled},
		{Revision: first.Revision, Release: "r", Kind: state.Deployed},
	} {
		if DeploymentID(&first) == DeploymentID(&later) {
			t.Errorf("%+v has the ID of %+v", later, first)
		}
	}
}

func TestFailedJobBesideAWorkingSiteNeedsNoRestore(t *testing.T) {
	why := state.Reason{ID: catalog.TaskExited, Message: "exited with code 1", Cause: state.Cause{Service: "migrate"}}
	got := Concerns(Evidence{Stacks: []status.StackStatus{{
		Name: "shop", Outcome: state.Outcome{Kind: state.Stalled, Reason: why},
		Services: []status.ServiceStatus{
			{Stack: "shop", Name: "migrate", Mode: manifest.ReplicatedJob, Health: status.Degraded, Reason: why},
			{Stack: "shop", Name: "web", Step: state.StepPaused, Desired: 1, Ready: 1},
		},
		Sites:   []state.Site{{URL: "shop.test", Service: "web", Answer: "200", Grade: state.SiteWorking}},
		Updates: []status.Update{{Service: "web", Phase: status.UpdateOpen, Checkpoint: time.Unix(1e9, 0)}},
	}}})[0]
	if !strings.HasPrefix(got.Next, "see `gitopsctl job logs shop/migrate`") || got.Now != "up: shop.test answers 200" {
		t.Errorf("next %q, now %q", got.Next, got.Now)
	}
}

func TestStalledValueIsCorrectedWithoutACommit(t *testing.T) {
	why := state.Reason{ID: catalog.TaskExited, Message: "exited with code 1", Cause: state.Cause{Service: "migrate"}}
	revision := manifest.Revision{Commit: "2f1e732d"}
	outcome := state.Outcome{
		Kind: state.Stalled, Reason: why, Revision: revision,
		Trigger: state.Trigger{Kind: state.TriggerVariable, Names: "DB_PASSWORD"},
	}
	progress := Progress{Stack: "shop"}
	progress.endWith(outcome)
	concerns := Concerns(Evidence{Stacks: []status.StackStatus{{
		Name: "shop", Outcome: outcome,
		Services: []status.ServiceStatus{
			{Stack: "shop", Name: "migrate", Mode: manifest.ReplicatedJob, Health: status.Degraded, Reason: why},
		},
		Updates: []status.Update{{Service: "migrate", Phase: status.UpdateOpen, Revision: revision}},
	}}})
	for _, c := range []Concern{concerns[0], progress.Explained()} {
		blamesCommit := c.Commit != "" || strings.Contains(c.Next, "push a fix")
		if blamesCommit || !strings.Contains(c.Next, "gitopsctl var revert --stack shop DB_PASSWORD") {
			t.Errorf("%s: commit %q, next %q", c.Title, c.Commit, c.Next)
		}
	}
}
