package routing

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The notation is that of TestRouteFaults. u is a request with status 503, and "fine" is a whole sample of answers.
func TestRouteRegressions(t *testing.T) {
	for requests, want := range map[string]bool{
		"22 deploying deployed 55552 55552":                                 true,
		"fine deploying deployed 55552 55552 55222 55222 55222 55222":       true,
		"fine deploying deployed 55552 55552 fine":                          false,
		"fine deploying deployed 55552 55552 deploying deployed":            false,
		"fine deploying deployed 55552 55552 deploying deployed 55552 5552": true,
		"fine deploying 55555 55555 deployed 22":                            false,
		"fine deploying deployed 52222 52222 52222 55222":                   false,
		"fine deploying deployed uuuuu uuuuu":                               false,
		"fine deploying deployed fine 55552 55552":                          false,
		"fine deploying deployed later 55552 55552":                         false,
		"552 552 deploying deployed 55552 55552":                            false,
		"deploying deployed 55552 55552":                                    false,
		"fine 55552 55552":                                                  false,
	} {
		now := time.Unix(1e9, 0)
		stats := ingress.RouteStats{Service: "s/web"}
		o := state.Outcome{Kind: state.Deployed, Started: now}
		w := newRegressionWatch(stats, o, state.RouteFault{})
		for word := range strings.FieldsSeq(strings.ReplaceAll(requests, "fine", strings.Repeat("2", comparedRequests))) {
			now = now.Add(time.Second)
			switch word {
			case "deploying":
				o = state.Outcome{Started: now}
			case "deployed":
				o.Kind = state.Deployed
			case "later":
				now = now.Add(regressionHorizon)
			default:
				stats.Unavailable += uint64(strings.Count(word, "u"))
				for _, class := range strings.ReplaceAll(word, "u", "5") {
					stats.Responses[class-'1']++
				}
			}
			w.observe(stats, o, now)
		}
		if got := w.regression != nil; got != want {
			t.Errorf("%s: regression is %v, want %v", requests, got, want)
		}
	}
}
