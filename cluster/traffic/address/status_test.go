package address

import (
	"context"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// restarted is a node that has heard from a leader, but has not received the entries that it missed.
type restarted struct {
	control.State
	api.Fresh
	view, current *state.View
}

func (r *restarted) View() *state.View { return r.view }
func (*restarted) Age() time.Duration  { return 0 }

func (r *restarted) Consistent(context.Context) error {
	if r.current == nil {
		return api.NoQuorumf("no leader")
	}
	r.view = r.current
	return nil
}

func heldBy(t *testing.T, node string) *state.View {
	const addr = "192.0.2.1"
	log := statetest.New()
	if _, err := log.Try(time.Now(), []state.Item{{
		state.Set(node, state.Node{Name: node}),
		leases.Set(addr, lease{AddressSpec: api.AddressSpec{Address: addr}, Holder: node, Epoch: 1, Taken: time.Now()}),
		reports.OnNode(node).Set(singleton, map[string]report{addr: {Held: 1}}),
	}}); err != nil {
		t.Fatal(err)
	}
	return log.View()
}

func TestOutdatedViewIsNotShownAsHeld(t *testing.T) {
	show := func(current *state.View) api.AddressInfo {
		node := &restarted{view: heldBy(t, "old"), current: current}
		status, err := (&service{Host: feature.Host{State: node, Fresh: node}}).show(t.Context(), api.Reader{}, struct{}{})
		if err != nil {
			t.Fatal(err)
		}
		return status.Addresses[0]
	}
	if got := show(heldBy(t, "new")); got.Node != "new" || got.State != api.AddressHeld {
		t.Errorf("with a leader: %+v", got)
	}
	if got := show(nil); got.State != api.AddressUnknown {
		t.Errorf("without a leader: %+v", got)
	}
}
