package routing

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Each word is one count. It has the requests to shop/web by the class of their status, or SERVICE=PHASE.
func TestErrorsOfAHoldDoNotCountAfterward(t *testing.T) {
	for words, isFailing := range map[string]bool{
		"web=stopped 55555 55555":                                false,
		"web=stopped 555 web=resuming 55 web= 2":                 false,
		"web=stopped 5555 web= 5 2":                              false, // the sample began during the stop
		"db=stopped 55555":                                       true,
		"db=stopped 55555 db=resuming 55555 db=":                 false,
		"db=stopped 55555 db=resuming db= 55555":                 true,
		"55555 db=stopped 55555 db=":                             true, // it failed before
		"worker=stopped db=stopped 55555 db= 55555":              true,
		"worker=stopped db=stopped 55555 db=":                    false,
		"worker=stopped worker=resuming later later later 55555": true,
	} {
		now := time.Unix(1e9, 0)
		cluster := state.New()
		stats := ingress.RouteStats{Service: "shop/web"}
		w := newRouteWatch(stats, state.Entry[state.RouteFault]{}, now)
		var c errorCounter
		for word := range strings.FieldsSeq(words) {
			now = now.Add(time.Second)
			if service, phase, isHold := strings.Cut(word, "="); isHold {
				change := state.Set("shop/"+service, state.Service{Hold: state.HoldPhase(phase)})
				entry, _ := state.Encode(state.Command{Format: state.Format, At: now, Items: []state.Item{{change}}})
				if _, err := cluster.Apply(cluster.View().Index+1, 1, entry); err != nil {
					t.Fatal(err)
				}
			} else if word == "later" {
				now = now.Add(time.Minute)
			} else {
				for _, class := range word {
					stats.Responses[class-'1']++
				}
			}
			w.forgetErrors(stats, c.followHolds(cluster.View(), now), now)
			w.observe(stats, state.Outcome{Kind: state.Deployed}, now)
		}
		if (w.fault != nil) != isFailing {
			t.Errorf("%s: the fault is %+v", words, w.fault)
		}
	}
}
