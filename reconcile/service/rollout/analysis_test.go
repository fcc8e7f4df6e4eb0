package rollout

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestCollectingAsksOnlyAfterFailuresOrALongTime(t *testing.T) {
	metric := manifest.Metric{Traffic: manifest.TrafficSuccessRate, Count: 2, Interval: manifest.Duration(time.Minute)}
	target := &manifest.Service{Canary: []manifest.CanaryStep{{Analysis: []manifest.Metric{metric}}}}
	var svc state.Service
	for _, c := range []struct {
		found Finding
		times int
		waits bool
	}{{Collecting, 12, false}, {CollectingFailures, 1, true}, {Collecting, 1, false}, {Collecting, 1, true}, {Succeeded, 1, false}} {
		for range c.times {
			Measured(&svc, target, 0, c.found, "", time.Time{})
		}
		result, _ := evaluateAnalysis([]manifest.Metric{metric}, svc.Metrics)
		if _, waits := Analysis(svc, target); waits != c.waits || result != Unmeasured {
			t.Errorf("%+v: waits is %t, and the result %q", c, waits, result)
		}
	}
}
