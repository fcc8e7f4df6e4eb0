package notify

import (
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestAPassComparesNoSpecsOfPastDeployments(t *testing.T) {
	allocations := func(variables int) float64 {
		env := map[string]string{}
		for i := range variables {
			env[fmt.Sprint("V", i)] = "x"
		}
		stack := state.Stack{Name: "shop", Applied: &state.Applied{}}
		var changes []state.Change
		for i := range state.KeepHistory {
			version := fmt.Sprint(i)
			spec := manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: "shop:" + version, Env: env}}}
			changes = append(changes, state.Set(version, state.Spec{Service: spec}),
				state.Set(version, state.Release{Services: map[string]string{"web": version}}))
			stack.History = append([]state.Outcome{stack.Outcome}, stack.History...)
			at := time.Unix(int64(1000*(i+1)), 0)
			stack.Outcome = state.Outcome{Kind: state.Deployed, Release: version, Started: at, Ended: at.Add(time.Second)}
		}
		v := statetest.View(changes...)
		list := outcomes(v, stack, api.Verdict{})
		if got := list[len(list)-1].complete().Message; got != "Updated web to shop:19 in 1s." {
			t.Errorf("the last message is %q", got)
		}
		return testing.AllocsPerRun(3, func() { outcomes(v, stack, api.Verdict{}) })
	}
	if small, large := allocations(1), allocations(200); large > 1.5*small {
		t.Errorf("a pass allocates %.0f times with small specs, and %.0f times with large ones", small, large)
	}
}

func TestAnOutcomeReadsOnlyTheRequestsAroundIt(t *testing.T) {
	var requests []state.Entry[state.Event]
	for minute := range int64(state.KeepEvents) {
		requests = append(requests, state.Entry[state.Event]{At: time.Unix(60*minute, 0)})
	}
	got := requestsAround(requests, &state.Outcome{Started: time.Unix(6030, 0), Ended: time.Unix(6120, 0)})
	if len(got) != 3 || got[0].At.Unix() != 6000 {
		t.Errorf("got %d requests, want the one before the deployment and the two during it", len(got))
	}
}
