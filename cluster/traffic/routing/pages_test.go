package routing

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Each word is a minute. x is five errors of the page, and ok a good answer. gone is a 404, or an hour without a request.
func TestFailingPages(t *testing.T) {
	const broken = "ok deploying deployed idle x x"
	for words, want := range map[string]state.PageState{
		broken:                                        state.PageFailing,
		"ok deploying x x deployed idle x x":          state.PageFailing,
		broken + " later x":                           state.PageFailing,
		broken + " deploying x deployed idle":         state.PageFailing + " untried",
		broken + " deploying deployed idle x":         state.PageFailing + " inherited",
		broken + " x instant idle":                    state.PageFailing + " untried",
		broken + " instant restart idle x":            state.PageFailing + " inherited",
		broken + " restart idle":                      state.PageFailing,
		broken + " ok":                                "",
		broken + " gone":                              state.PageLapsed,
		broken + " gone later":                        "",
		broken + " accept x x":                        state.PageAccepted,
		broken + " accept restart x x x":              state.PageAccepted,
		broken + " accept ok x x":                     state.PageFailing,
		"ok deploying deployed idle x":                "",
		"ok deploying deployed idle x ok x":           "",
		"ok deploying x x x deployed idle x":          "",
		"ok deploying deployed later x x":             "",
		"ok deploying deployed stop x x start idle":   "",
		"deploying deployed ok x x":                   "",
		"later ok x x deploying deployed idle x x":    "",
		"ok deploying deployed idle restart idle x x": state.PageFailing,
	} {
		now := time.Unix(1e9, 0)
		o := state.Outcome{Kind: state.Deployed, Started: now, Ended: now}
		stats := ingress.RouteStats{Service: "shop/web"}
		var w routeWatch
		var stored state.RouteFault
		var worked, failed time.Time
		var errors uint64
		isStopped := false
		for word := range strings.FieldsSeq(words) {
			now = now.Add(time.Minute)
			switch word {
			case "ok", "gone":
				if word == "ok" && errors > 0 {
					stats.Recoveries++
				}
				if worked.IsZero() {
					worked = now
				}
				errors = 0
			case "x":
				if errors == 0 {
					failed = now
				}
				errors += 5
			case "deploying":
				o = state.Outcome{Started: now}
			case "deployed":
				o.Kind, o.Ended = state.Deployed, now
			case "instant":
				o.Started, o.Ended = now, now
			case "later":
				now = now.Add(regressionHorizon)
			case "stop", "start":
				isStopped = word == "stop"
			case "accept":
				stored.Page = state.PageAccepted
			case "restart":
				w = routeWatch{}
			}
			stats.FailingPages = slices.DeleteFunc([]ingress.FailingPage{{
				ID: uint64(failed.Unix()), Path: "/order", Errors: errors, FirstWorked: now.Sub(worked), FirstFailed: now.Sub(failed),
			}}, func(p ingress.FailingPage) bool { return p.Errors == 0 })
			w.observePages(stats, o, stored, now, func() bool { return isStopped })
			if stored = (state.RouteFault{}); w.pages.record != nil {
				stored = *w.pages.record
			}
		}
		switch {
		case stored.IsInherited:
			stored.Page += " inherited"
		case stored.Page != "" && !stored.Deployment.Equal(o.Started):
			stored.Page += " untried"
		}
		if stored.Page != want {
			t.Errorf("%s: the page is %q, want %q", words, stored.Page, want)
		}
	}
}
