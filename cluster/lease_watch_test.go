package cluster

import (
	"context"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestLeaderRecordsMissingLeaseRenewals(t *testing.T) {
	a := newWorld(t).first("a")
	const silent = "silent" // a node without an agent
	spec := state.Spec{Service: manifest.Service{
		Name: "db", Replicas: 1, Exclusive: true, Containers: []manifest.Container{{Name: "db", Image: "db:1"}},
	}}
	id, hash := state.TaskID("shop", "db", 1, 1), manifest.Hash(&spec.Service)
	a.put(state.Set(hash, spec), state.Set(id, state.Task{
		ID: id, Stack: "shop", Service: "db", Slot: 1, Gen: 1, Node: silent, Spec: hash, Desired: state.DesiredRun,
	}))
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- (&leader{Node: a.Node}).runLeaseWatch(ctx, nodeAsLeader{node: a.Node}) }()
	defer func() { stop(); <-ended }()

	isRecorded := func(v *state.View) bool { return v.Records.Ref("lease-lapse/"+silent) != nil }
	a.until("the silence is recorded", isRecorded)
	if _, err := a.Lease(ctx, silent, []string{id}); err != nil {
		t.Fatal(err)
	}
	a.until("the record is deleted", func(v *state.View) bool { return !isRecorded(v) })
	if a.View().Tasks.Ref(id) == nil {
		t.Error("the task is gone, so the renewal may not have been the cause")
	}
}

// nodeAsLeader offers the methods of a leader that the lease watch uses.
type nodeAsLeader struct {
	control.Leader
	node *Node
}

func (l nodeAsLeader) View() *state.View                    { return l.node.View() }
func (l nodeAsLeader) Changed(after uint64) <-chan struct{} { return l.node.Changed(after) }

func (l nodeAsLeader) Propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	return l.node.propose(ctx, cmd)
}
