package verdict

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func TestFailingRouteAdvisesOnItsSuspect(t *testing.T) {
	start := time.Unix(1e9, 0)
	stall := state.Reason{ID: catalog.RouteErrors, Message: "a route began to fail"}.Advise("run `gitopsctl rollback api`")
	stall.Cause.Site = "shop.test"
	c := Concerns(Evidence{Stacks: []status.StackStatus{
		{Name: "api", Outcome: state.Outcome{Kind: state.Stalled, Reason: stall, Started: start, Ended: start.Add(time.Minute)}},
		{
			Name:      "shop",
			Down:      state.Reason{ID: catalog.RouteErrors, Message: "fails", Cause: state.Cause{Service: "web", Site: "shop.test"}},
			DownSince: start.Add(time.Second),
		},
	}})[0]
	if c.Subject != "shop/web" || c.Next != "run `gitopsctl rollback api`" {
		t.Errorf("got %+v", c)
	}
}
