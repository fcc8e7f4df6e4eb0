package memberops

import (
	"context"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/member/recovery"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// maxDrainMessage keeps the event of a drain well within one Raft entry, in bytes.
const maxDrainMessage = 32 << 10

// DrainImpact describes the services that draining a node stops, and the ports that the node stops serving.
func DrainImpact(v *state.View, node string) []string {
	return decide.DrainImpact(v, node, plan.Now{Log: v.At, Wall: api.WallTime(v, v.At)})
}

// updateNode changes the availability or labels of a node.
func (c commands) updateNode(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	id, next, message, err := api.ChangeNode(v, r.Operation)
	if err != nil {
		return api.Result{}, err
	}
	if r.Kind == api.OpNodeDrain {
		message = clip.Marked(strings.Join(append([]string{message}, DrainImpact(v, id)...), " "), maxDrainMessage)
	}
	change := feature.NodeChange{Operation: r.Operation, ID: id, Next: next, Message: message}
	for _, f := range c.Features() {
		if f.AmendNode == nil {
			continue
		}
		if err := f.AmendNode(v, &change); err != nil {
			return api.Result{}, err
		}
	}
	e, _ := v.Nodes.Get(id)
	return r.Commit(ctx, change.Message, append(change.Also, state.Put(id, e.Version, change.Next))...)
}

// confirmGone allows the held tasks of an unreachable node to be rescheduled.
func (c commands) confirmGone(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	id, err := api.FindGone(v, r.Node)
	if err != nil {
		return api.Result{}, err
	}
	// The name of a live node may mean the lost node that it replaced.
	if e, _ := v.Nodes.Get(id); e.Value.Gone == nil {
		if old, err := api.FindNode(v, r.Node+recovery.PredecessorSuffix); err == nil {
			id = old
		}
	}
	item, message, err := operate.ConfirmGone(v, id)
	if err != nil {
		return api.Result{}, api.Conflictf("%v", err)
	}
	if len(item) == 0 {
		return api.Result{Index: v.Index, Message: message}, nil
	}
	return r.Commit(ctx, message, item...)
}

// leadNode transfers the leadership. The former leader then has the request retried, so that only the new leader reports
// success.
func (c commands) leadNode(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	v := c.View()
	id, err := api.FindNode(v, r.Node)
	if err != nil {
		return api.Result{}, err
	}
	node := v.Nodes.Ref(id).Value
	if id == c.ID {
		return r.Commit(ctx, node.Name+" is the leader")
	}
	servers, err := c.Store.Servers()
	if err != nil {
		return api.Result{}, err
	}
	at := slices.IndexFunc(servers, func(s store.Server) bool { return s.ID == id && s.Voter })
	switch {
	case nodes.IsLost(v, id):
		return api.Result{}, api.Conflictf("%s is unreachable; see `gitopsctl node ls`", node.Name)
	case at < 0:
		return api.Result{}, api.Conflictf("%s has no vote, so it cannot lead; see VOTE in `gitopsctl node ls`", node.Name)
	}
	if err := c.Store.TransferLeadership(ctx, servers[at]); err != nil && !feature.IsUnavailable(err) {
		return api.Result{}, api.Conflictf("%s did not become the leader: %v", node.Name, err)
	}
	return api.Result{}, store.ErrNotLeader
}
