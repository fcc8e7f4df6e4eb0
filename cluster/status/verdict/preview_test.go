package verdict

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestPreviewWaitsOnlyForTheImageOfItsCommit(t *testing.T) {
	for _, c := range []struct {
		source, image string
		waits         bool
	}{{"apps#1", "web:abcdef0", true}, {"apps#1", "web:typo", false}, {"apps", "web:abcdef0", false}} {
		for _, kind := range []state.OutcomeKind{"", state.Stalled, state.RolledBack} {
			why := state.Reason{ID: catalog.ImageMissing, Message: c.image + " was not found", Cause: state.Cause{Service: "web"}}
			s := status.StackStatus{Name: "shop", Source: c.source, Reasons: []state.Reason{why}}
			s.Outcome = state.Outcome{Kind: kind, Reason: why, Revision: manifest.Revision{Commit: "abcdef0123"}}
			if kind == state.RolledBack {
				s.Updates = []status.Update{{Service: "web", To: c.image}}
			} else {
				task := status.TaskStatus{Image: c.image, Report: state.Report{Reason: why}}
				s.Services = []status.ServiceStatus{
					{Name: "web", Desired: 1, Health: status.Degraded, Reason: why, Tasks: []status.TaskStatus{task}},
				}
			}
			all := Concerns(Evidence{Stacks: []status.StackStatus{s}})
			isNote := len(all) == 1 && all[0].Severity == SeverityInfo && strings.Contains(all[0].Title, "waits for its image")
			if isNote != c.waits || (LabelOf(&s) == "Waiting for image") != c.waits {
				t.Errorf("%+v, %q: got the label %q and %+v", c, kind, LabelOf(&s), all)
			}
			s.Services = append(s.Services, status.ServiceStatus{Name: "db", Desired: 1, Health: status.Degraded})
			if all := Concerns(Evidence{Stacks: []status.StackStatus{s}}); !isError(all[0]) {
				t.Errorf("%+v, %q: another failure is hidden: %+v", c, kind, all)
			}
		}
	}
}
