package verdict

import (
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func TestSiteIsAnEffectOnlyOfWhatItNeeds(t *testing.T) {
	for name, c := range map[string]struct {
		calls     string
		dependsOn []string
		causes    int
	}{
		"a neighbor":           {"", nil, 2},
		"needs another":        {"cache", []string{"cache"}, 2},
		"named in its setting": {"cache db", nil, 1},
		"declared":             {"", []string{"db"}, 1},
	} {
		s := downStack("home", state.Site{Answer: "500", Calls: c.calls})
		s.Services = []status.ServiceStatus{
			{Name: "db", Health: status.Degraded, Desired: 1},
			{Name: "web", Health: status.Healthy, Desired: 1, Ready: 1, DependsOn: c.dependsOn},
		}
		if got := Causes(Concerns(Evidence{Stacks: []status.StackStatus{s}})); len(got) != c.causes {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestStallCoversOnlyTheSitesThatFailedBeforeIt(t *testing.T) {
	for failed, want := range map[int64]int{100: 1, 900: 2} {
		s := downStack("home", state.Site{Answer: "500"})
		s.Outcome = state.Outcome{Kind: state.Stalled, Reason: s.Down, Ended: time.Unix(200, 0)}
		s.OtherOutages = slices.Grow(s.OtherOutages, 1)[:1]
		s.OtherOutages[0].Why = state.Reason{ID: s.Down.ID, Cause: state.Cause{Service: "wiki", Site: "wiki.test"}}
		s.OtherOutages[0].Since = time.Unix(failed, 0)
		if got := Causes(Concerns(Evidence{Stacks: []status.StackStatus{s}})); len(got) != want {
			t.Errorf("a site that failed at %d: got %+v", failed, got)
		}
	}
}

func TestReaderOfOneStackGetsItsOwnBackupConcern(t *testing.T) {
	e := Evidence{Stacks: []status.StackStatus{{Name: "a", Ready: true}, {Name: "b", Ready: true}}}
	for _, s := range e.Stacks {
		e.Notices = append(e.Notices, Notice{Stack: s.Name, Service: "db", Reason: state.Reason{ID: catalog.BackupFailed}, Repository: "nas"})
	}
	all := Concerns(e)
	if got := Causes(all); len(got) != 1 || got[0].Subject != "repository nas" || !slices.Equal(got[0].Affects, []string{"a/db", "b/db"}) {
		t.Errorf("the cluster has %+v", got)
	}
	for _, reader := range []Audience{{IsOneStack: true}, {IsScoped: true}} {
		if got := reader.Select(all, e.Stacks[:1]); len(got) != 1 || got[0].Subject != "a/db" || got[0].CausedBy != "" {
			t.Errorf("%+v gets %+v", reader, got)
		}
	}
}

func TestRoutineRestartIsNoOutage(t *testing.T) {
	for _, isRoutine := range []bool{true, false} {
		svc := status.ServiceStatus{Stack: "shop", Name: "worker", Health: status.Degraded, Desired: 1, Step: state.StepDone}
		svc.Tasks = make([]status.TaskStatus, 1)
		svc.Tasks[0].Desired = state.DesiredRun
		svc.Tasks[0].Report = state.Report{Phase: state.PhaseWaiting, Retry: true, Outage: state.Outage{BeganUnix: 1, Routine: isRoutine}}
		if c, found := serviceConcern(&status.StackStatus{}, &svc); found == isRoutine {
			t.Errorf("routine %t: got %+v", isRoutine, c)
		}
	}
}
