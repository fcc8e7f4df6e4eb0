package routing

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Each word is one second. Its characters are requests: the class of their status, h for one that hangs, or m for a
// monitor that gets another page. The words "deploying" and "deployed" set the stack's outcome, and "renamed" gives the
// route to another service.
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
		"22222 deploying 55555 55555 552 5":   "13 of 14, answered",
		"22222 deploying 555 m":               "3 of 4, answered",
		"22222 deploying 5 m 5 5 m 5 5m 5":    "6 of 9, answered",
		"22222 deploying 555 m 2":             "",
		"22222 deploying 5 m m":               "", // one page among others
		"22222 deploying 55555 55555 mmm mm":  "", // nobody asks for that page again
		"22222 deploying 55555 55555 522":     "",
		"22222 deploying 55 552":              "",
		"22222 deploying 55 25":               "",                 // the page works at times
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
		isFailing := false
		for word := range strings.FieldsSeq(requests) {
			now = now.Add(time.Second)
			switch word {
			case "deploying":
				o = state.Outcome{Started: now}
				w.observe(stats, o, now)
				continue
			case "renamed":
				former := w
				isFailing = false
				stats = ingress.RouteStats{Service: "s/proxy"}
				w = newRouteWatch(stats, state.Entry[state.RouteFault]{}, now)
				w.inherit(departure{former, now}, o, o.Started, now)
				continue
			case "deployed":
				o.Kind = state.Deployed
				continue
			}
			for _, class := range strings.Trim(word, "-") {
				switch class {
				case '5':
					stats.FailedPath = "/cart"
					isFailing = true
				case '2':
					if isFailing {
						stats.Recoveries++
					}
					isFailing = false
				case 'm':
					class = '2'
				case 'h':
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

func TestRouteRecordFollowsAMove(t *testing.T) {
	began := time.Unix(1e9, 0)
	for name, test := range map[string]struct {
		moved, gap time.Duration // after the first errors
		want       string
	}{
		"errors of the new stack's deployment": {moved: -time.Second, want: "answered, new deployment"},
		"errors from before it":                {moved: time.Minute, want: "answered, old deployment"},
		"absent in between":                    {moved: time.Minute, gap: time.Minute, want: "answered"},
	} {
		old := ingress.RouteStats{Service: "old/web", URL: "http://a.test"}
		former := &routeWatch{counted: old, hasAnswered: true, failingSince: began, fault: &state.RouteFault{HasAnswered: true}}
		left := began.Add(2 * time.Minute)
		now, o := left.Add(test.gap), state.Outcome{Started: began.Add(test.moved)}
		var c errorCounter
		c.noteDepartures(map[string]*routeWatch{"old": former}, nil, left)
		c.noteDepartures(nil, nil, now)
		w := newRouteWatch(ingress.RouteStats{Service: "new/web", URL: old.URL}, state.Entry[state.RouteFault]{}, now)
		w.inherit(c.departed[old.URL], o, o.Started, now)
		got := map[bool]string{true: "answered"}[w.hasAnswered]
		if w.fault != nil {
			got += map[bool]string{true: ", new deployment", false: ", old deployment"}[w.fault.Deployment.Equal(o.Started)]
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestEndedFaultLeavesNoRegression(t *testing.T) {
	now := time.Unix(1e9, 0)
	stats, o := ingress.RouteStats{Service: "s/web"}, state.Outcome{Kind: state.Deployed}
	stats.Responses[1] = 100
	w := newRegressionWatch(stats, o, state.RouteFault{})
	o = state.Outcome{Kind: state.Stalled, Started: now}
	w.observe(stats, o, now)
	for _, step := range []string{"fails", "fails again"} {
		stats.Responses[4] += 10
		if w.observe(stats, o, now); w.regression == nil {
			t.Fatalf("the route %s, and has no regression", step)
		}
		w.dismiss(stats, now)
		stats.Responses[1]++
		if w.observe(stats, o, now); w.regression != nil {
			t.Fatalf("the route answers, and still has the regression %+v", w.regression)
		}
	}
}
