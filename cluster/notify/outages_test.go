package notify

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Each word is the state of a stack for 20 seconds, or a commit. The result has what was sent in each of them.
func TestOutagesAreNotGroupedAway(t *testing.T) {
	for states, want := range map[string]string{
		"partly down":                      "degraded degraded",
		"down errors":                      "degraded degraded",
		"down well down well down":         "degraded - recovered degraded - -",
		"errors well commit errors":        "degraded - recovered degraded",
		"errors well commit partly errors": "degraded - recovered degraded degraded",
		"errors commit errors":             "degraded - -",
		"down later failing well":          "degraded - - recovered",
		"down later stopped stopped":       "degraded - - -",
		"down well lost later":             "degraded - - -",
		"down well failing later":          "degraded - - -",
		"down well failing well well":      "degraded - - recovered -",
	} {
		var current topic
		var got []string
		now := time.Unix(1e9, 0)
		revision, last := "", ""
		for word := range strings.FieldsSeq(states) {
			now = now.Add(20 * time.Second)
			switch word {
			case "commit":
				revision += "a"
			case "later":
				now = now.Add(10 * time.Minute)
			default:
				last = word
			}
			status := stackThatIs(last, now)
			status.Revision.Commit = revision
			evidence := api.Evidence{Now: now, Stacks: []reconcile.StackStatus{status}}
			if last == "lost" {
				evidence.Nodes = []api.NodeInfo{{ID: "n2", Node: state.Node{Name: "n2", Gone: &state.Gone{Since: now}}}}
			}
			o := observe(state.New().View(), evidence)
			at := reconcile.Now{Log: now, Wall: now}
			current = current.advance(destination{}, "health/shop", o, at)
			if len(current.Pending) == 0 || now.Before(current.QuietUntil) {
				got = append(got, "-")
				continue
			}
			for _, n := range current.Pending {
				got = append(got, n.Kind)
			}
			current.acknowledge(destination{}, slices.Clone(current.Pending), at)
		}
		if got := strings.Join(got, " "); got != want {
			t.Errorf("%s: sent %q, want %q", states, got, want)
		}
	}
}

func stackThatIs(word string, now time.Time) reconcile.StackStatus {
	s := reconcile.StackStatus{Name: "shop", Health: reconcile.Degraded}
	web := reconcile.ServiceStatus{Name: "web", Health: reconcile.Healthy, Desired: 2, Ready: 2}
	switch word {
	case "partly":
		web.Health, web.Ready = reconcile.Degraded, 1
	case "down":
		web.Health, web.Ready = reconcile.Degraded, 0
	case "errors":
		s.Down = state.Reason{ID: reconcile.ReasonRouteErrors, Message: "fails", Cause: state.Cause{Service: "web"}}
	case "stopped":
		s.Health, web.Reason = reconcile.Healthy, state.Reason{ID: api.ReasonStopped}
	case "lost":
		web.Health, web.Ready, web.Reason = reconcile.Degraded, 0, state.Reason{ID: reconcile.ReasonNodeGone}
		web.Tasks = []reconcile.TaskStatus{{Task: state.Task{Node: "n2", Desired: state.DesiredRun}, NodeName: "n2"}}
	case "failing":
		s.Health, s.LastErrors = reconcile.Healthy, now
	default:
		s.Health = reconcile.Healthy
	}
	s.Services = []reconcile.ServiceStatus{web}
	return s
}
