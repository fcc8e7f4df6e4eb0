package rollout_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestReview(t *testing.T) {
	const passed, failed, unmeasured = rollout.Succeeded, rollout.Failed, rollout.Unmeasured
	target := &manifest.Service{Canary: []manifest.CanaryStep{{Weight: 50}, {Analysis: []manifest.Metric{
		{Name: "errors", Count: 3, FailureLimit: 1, Interval: manifest.Duration(5 * time.Minute)},
	}}}}
	for name, c := range map[string]struct {
		findings []rollout.Finding
		want     string
		isDue    bool
	}{
		"within the limit":      {[]rollout.Finding{passed, failed, passed}, "ended", false},
		"unfinished":            {[]rollout.Finding{passed, failed}, "", true},
		"failed":                {[]rollout.Finding{failed, failed, failed, failed}, "error", true},
		"failed, then no data":  {[]rollout.Finding{failed, failed, unmeasured, unmeasured, unmeasured}, "error", true},
		"failed, then it works": {[]rollout.Finding{failed, failed, passed}, "ended", false},
		"no data":               {[]rollout.Finding{unmeasured}, "note", true},
		"no data for long":      {[]rollout.Finding{unmeasured, unmeasured, unmeasured}, "note", false},
	} {
		t.Run(name, func(t *testing.T) {
			now := time.Unix(1000, 0)
			review := &state.Review{Since: now}
			for _, found := range c.findings {
				due, wake := rollout.ReviewDue(review, target, now)
				if now = now.Add(5 * time.Minute); len(due) > 0 || !wake.Equal(now) {
					t.Fatalf("%v are due, and the next at %s; want none before %s", due, wake, now)
				}
				review = rollout.Reviewed(*review, target, 0, found, "", now)
			}
			got, isDue := "ended", false
			if review != nil {
				why, hasFailed := rollout.ReviewResult(review, target)
				got = map[[2]bool]string{{true, true}: "error", {true, false}: "note"}[[2]bool{why.ID != "", hasFailed}]
				due, _ := rollout.ReviewDue(review, target, now.Add(time.Hour))
				isDue = len(due) > 0
			}
			if got != c.want || isDue != c.isDue {
				t.Errorf("the result is %q, and a measurement is due: %t", got, isDue)
			}
		})
	}
}
