package notify

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestPartialDeploymentsSaySo(t *testing.T) {
	start := time.Unix(1, 0)
	stack := state.Stack{
		Name:    "shop",
		Applied: &state.Applied{},
		Outcome: state.Outcome{Kind: state.Deployed, Release: "r3", Started: start, Ended: start.Add(time.Second)},
		History: []state.Outcome{{Kind: state.RolledBack, Working: "mixed", Ended: start}},
	}
	stack.History[0].Revision.Commit = "c2000000"
	list := outcomes(statetest.New().View(), stack, api.Verdict{Progress: api.Progress{LeftOut: "the stopped service web"}})
	if len(list) != 2 || list[0].Title != "shop: partly rolled back c2000000" ||
		list[1].complete().Message != "Finished in 1s.\nLeft out: the stopped service web." {
		t.Errorf("got %+v", list)
	}
}
