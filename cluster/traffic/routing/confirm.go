package routing

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	confirmTimeout  = 15 * time.Second
	confirmInterval = 100 * time.Millisecond
)

// confirmRoutes waits until every node serves the routes of the current state and has reported on its tasks' ports.
// Nodes record only problems, so until then a status without problems is no evidence that a route works.
func (r *router) confirmRoutes(ctx context.Context, reader api.Reader, _ struct{}) (api.RouteConfirmation, error) {
	v := r.View()
	isVisible := func(service string) bool {
		stack, _, _ := strings.Cut(service, "/")
		return reader.Sees(stack)
	}
	if !slices.ContainsFunc(new(routes.Index).Services(v), isVisible) {
		return api.RouteConfirmation{}, nil
	}
	return api.RouteConfirmation{HasRoutes: true, Unconfirmed: r.awaitNodes(ctx, v.Index)}, ctx.Err()
}

// awaitNodes returns the sorted names of the nodes that do not confirm an index in time.
func (r *router) awaitNodes(ctx context.Context, index uint64) []string {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	confirmed, newest := map[string]bool{}, index
	for {
		v := r.View()
		nodes, _ := r.gather(ctx, v, "") // a node that does not answer stays unconfirmed
		for id, node := range nodes {
			if node.Index >= index && !node.Probing {
				confirmed[id], newest = true, max(newest, node.Index)
			}
		}
		var pending []string
		for id, e := range v.Nodes.All() {
			if r.isGathered(id, &e.Value) && !confirmed[id] {
				pending = append(pending, e.Value.Name)
			}
		}
		if len(pending) == 0 {
			control.Await(ctx, r.State, newest) // this replica may lack what the nodes have reported
			return nil
		}
		if !ctxtime.Sleep(ctx, confirmInterval) {
			slices.Sort(pending)
			return pending
		}
	}
}

// isGathered reports whether a node's proxy is read. Restricted workers could forge their answers.
func (r *router) isGathered(id string, node *state.Node) bool {
	return node.Gone == nil && !node.Restricted && (id == r.ID || !node.Joining())
}
