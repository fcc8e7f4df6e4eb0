package routing

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Each word is one second. Its characters are requests: the class of their status, or h for one that hangs. The words
// "deploying" and "deployed" set the stack's outcome, and "renamed" gives the route to another service.
func TestRouteFaults(t *testing.T) {
	for requests, want := range map[string]string{
		"22222 44444 33333":                   "",
		"22222 5555":                          "", // too few
		"22222 555 55":                        "5 of 5, answered, proven",
		"55555 55555":                         "10 of 10",
		"22222 5555555552":                    "9 of 10, answered, proven",
		"22222 55552":                         "",
		"55555 22222":                         "",
		"22222 hhhhh":                         "5 of 5, answered, proven",
		"hhhhh":                               "", // long polling
		"22222 deploying 5":                   "1 of 1, answered",
		"22222 deploying 555 2":               "",
		"22222 deploying 22 deployed 55555":   "5 of 5, answered", // the old tasks may have given those answers
		"deploying deployed - 22222 55555 -":  "5 of 5, answered, proven",
		"22222 deploying deployed 22222 5555": "",
		"22222 deploying renamed 5":           "1 of 1, answered",
		"22222 deploying 55 renamed":          "2 of 2, answered",
		"22222 deploying 55 renamed 2":        "",
	} {
		now := time.Unix(1e9, 0)
		stats, o := ingress.RouteStats{Service: "s/web"}, state.Outcome{Kind: state.Deployed, Started: now}
		w := newRouteWatch(stats, state.Entry[state.RouteFault]{}, now)
		w.observe(stats, o, now)
		for word := range strings.FieldsSeq(requests) {
			now = now.Add(time.Second)
			switch word {
			case "deploying":
				o = state.Outcome{Started: now}
				w.observe(stats, o, now)
				continue
			case "renamed":
				former := w
				stats = ingress.RouteStats{Service: "s/proxy"}
				w = newRouteWatch(stats, state.Entry[state.RouteFault]{}, now)
				w.inherit(map[string]*routeWatch{"web": former}, []ingress.RouteStats{stats})
				continue
			case "deployed":
				o.Kind = state.Deployed
				continue
			}
			for _, class := range strings.Trim(word, "-") {
				if class == 'h' {
					class = '4'
					stats.Unanswered++
				}
				stats.Responses[class-'1']++
			}
			w.observe(stats, o, now)
		}
		got := ""
		if f := w.fault; f != nil {
			got = fmt.Sprintf("%d of %d%s%s", f.Failed, f.Requests,
				map[bool]string{true: ", answered"}[f.HasAnswered], map[bool]string{true: ", proven"}[f.IsProven])
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", requests, got, want)
		}
	}
}
