package cluster

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/keeper/lease"
	leaserules "github.com/gitopsd/gitopsd/reconcile/placement/lease"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// exclusives puts an exclusive task of a node into the log, for each node. They are stopping: nothing is to be run in this world.
func (m *machine) exclusives(on ...*machine) {
	m.w.t.Helper()
	spec := state.Spec{Service: manifest.Service{Name: "web", Replicas: len(on), Exclusive: true, Containers: []manifest.Container{{Name: "web", Image: "web:1"}}}}
	hash := manifest.Hash(&spec.Service)
	item := state.Item{state.Put(hash, 0, spec)}
	for i, n := range on {
		id := state.TaskID("shop", "web", i+1, 1)
		item = append(item, state.Put(id, 0, state.Task{ID: id, Stack: "shop", Service: "web", Slot: i + 1, Gen: 1, Node: n.id(), Spec: hash, Desired: state.DesiredStop}))
	}
	if _, err := m.propose(m.w.t.Context(), state.Command{Items: []state.Item{item}}); err != nil {
		m.w.t.Fatal(err)
	}
	for _, n := range on {
		n.until("the tasks are there", func(v *state.View) bool { return v.Tasks.Len() == len(on) })
	}
}

// A node gets leases for its own tasks, from the leader only. When the leader is about to say that the node is gone, it gets none from before the moment that the log will
// name, until it is known what became of that.
func TestLeasesEndBeforeANodeIsGone(t *testing.T) {
	w := newWorld(t)
	a := w.first("a")
	b := a.join("b", state.RoleServer)
	a.exclusives(a, b)
	mine, others := state.TaskID("shop", "web", 2, 1), state.TaskID("shop", "web", 1, 1)
	book, err := lease.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	b.cfg.Leases = book
	asked := lease.Now()
	if err := b.renewLeases(t.Context(), []string{mine, others, "shop/none.1.1"}); err != nil {
		t.Fatal(err)
	}
	if left := book.Left(mine); left <= leaserules.LeaseTime-(lease.Now()-asked) {
		t.Errorf("the lease lasts %s, want %s from the question on", left, leaserules.LeaseTime)
	}
	if left := book.Left(others); left > 0 {
		t.Errorf("it has a lease of %s for a task of another node", left)
	}
	if got, err := b.Lease(t.Context(), b.id(), []string{mine}); api.KindOf(err) != api.NotLeader {
		t.Errorf("who does not lead gave leases: %v %v", got, err)
	}
	granted := func() []string {
		t.Helper()
		got, err := b.requestLeases(t.Context(), []string{mine})
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	asking := make(chan []string, 1)
	a.grants.fence(func() plan.Plan {
		go func() {
			got, _ := b.requestLeases(t.Context(), []string{mine})
			asking <- got
		}()
		return plan.Plan{Steps: []plan.Step{{Action: plan.ActGone, Node: b.id()}}, Items: []state.Item{nil}}
	})
	if got := <-asking; len(got) > 0 {
		t.Errorf("%v got a lease when the leader had looked at what gossip says", got)
	}
	if got := granted(); len(got) > 0 {
		t.Errorf("%v got a lease when its node was proposed to be gone", got)
	}
	if !a.grants.isPending() {
		t.Error("the leader would not find out what became of the proposal")
	}
	a.grants.resolve()
	if got := granted(); !slices.Equal(got, []string{mine}) {
		t.Errorf("leases of a node that is not gone after all: %v", got)
	}
}
