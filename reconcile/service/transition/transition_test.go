package transition_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// TestTransitions checks the step that each transition leads to, and which other fields it changes.
func TestTransitions(t *testing.T) {
	earlier := time.Unix(1, 0)
	now := time.Unix(2, 0)
	why := state.Reason{ID: "new"}
	at := func(do func(*state.Service, time.Time)) func(*state.Service) {
		return func(svc *state.Service) { do(svc, now) }
	}
	pause := func(svc *state.Service) { transition.Pause(svc, why) }
	resume := func(svc *state.Service) { transition.Resume(svc, why, now) }
	complete := func(svc *state.Service) { transition.Complete(svc, nil) }
	skipRun := func(svc *state.Service) { transition.SkipRun(svc, "other") }
	const (
		done     = state.StepDone
		updating = state.StepUpdating
		paused   = state.StepPaused
		rollback = state.StepRollback
		settled  = "Stable StableRevision Kept Failed Aside Stage StageAt"
	)
	for _, c := range []struct {
		name     string
		do       func(*state.Service)
		from, to state.Step
		bad      string
		changed  string
	}{
		{"begin", at(transition.Begin), paused, updating, "", "Started Failed"},
		{"restart", at(transition.Restart), rollback, updating, "bad", "Started Failed Restart"},
		{"dependency", at(transition.RestartForDependency), paused, updating, "", "Started Failed Reason Restart"},
		{"dependency in a rollback", at(transition.RestartForDependency), rollback, rollback, "bad", "Started Failed Restart"},
		{"roll back", at(transition.RollBack), updating, rollback, "",
			"Target Revision Started Failed Bad BadRevision Stage StageAt Metrics Halted"},
		{"continue", transition.Continue, state.StepMonitoring, updating, "", ""},
		{"advance", at(transition.AdvanceStage), state.StepMonitoring, updating, "", "Stage StageAt Metrics"},
		{"monitor", transition.Monitor, updating, state.StepMonitoring, "", ""},
		{"pause", pause, updating, paused, "", "Reason"},
		{"pause for placement", transition.PauseForPlacement, updating, paused, "", "Failed"},
		{"resume an update", resume, paused, updating, "", "Started Failed Reason"},
		{"resume a rollback", resume, paused, rollback, "bad", "Started Failed Reason"},
		{"complete an update", complete, updating, done, "", settled + " Metrics Halted Reason Migrated"},
		{"complete a rollback", complete, rollback, done, "bad", settled + " Metrics Halted Migrated"},
		{"settle", transition.Settle, updating, done, "", settled},
		{"skip a run", skipRun, rollback, done, "bad", "Instead"},
		{"hand over", transition.HandOver, updating, done, "", "Stable StableRevision"},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := state.Service{
				Target: "new", Revision: manifest.Revision{Commit: "2"},
				Stable: "old", StableRevision: manifest.Revision{Commit: "1"},
				Step: c.from, Bad: c.bad, Started: earlier, Failed: []string{"task"}, Reason: state.Reason{ID: "old"},
				Stage: 1, StageAt: earlier, Metrics: []state.Metric{{}}, Halted: &state.Reason{},
				Kept: &state.Kept{}, Aside: []string{"new"}, Migrated: true,
			}
			after := before
			c.do(&after)
			if after.Step != c.to {
				t.Errorf("the step is %q, want %q", after.Step, c.to)
			}
			after.Step = before.Step
			if got := changedFields(before, after); got != c.changed {
				t.Errorf("it changes %q, want %q", got, c.changed)
			}
		})
	}
}

// changedFields names the fields that differ, in the order of their declaration.
func changedFields(before, after state.Service) string {
	var names []string
	was := reflect.ValueOf(before)
	is := reflect.ValueOf(after)
	for i := range was.NumField() {
		if !reflect.DeepEqual(was.Field(i).Interface(), is.Field(i).Interface()) {
			names = append(names, was.Type().Field(i).Name)
		}
	}
	return strings.Join(names, " ")
}
