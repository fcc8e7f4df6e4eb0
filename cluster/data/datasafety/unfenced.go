package datasafety

import (
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// fencingServers is how many servers keep a leader, and so the leases of exclusive tasks, while one is away.
const fencingServers = 3

// unfencedNotices names the services that could fail over to another node, but would wait for their own.
func unfencedNotices(v *state.View) (out []api.Notice) {
	if v.Nodes.Len() < 2 {
		return nil
	}
	servers := 0
	for _, e := range v.Nodes.All() {
		if e.Value.Role != state.RoleWorker {
			servers++
		}
	}
	action := "to let it fail over, set `x-gitops: {exclusive: true}`, or `shareData` if two tasks may write at once"
	if servers < fencingServers {
		action = "to let it fail over, set `x-gitops: {shareData: true}` if two tasks may write at once; " +
			"`exclusive` needs three servers"
	}
	for _, e := range v.Tasks.All() {
		t := &e.Value
		target := data.UnfencedMountOfTask(v, t)
		if target != "" && t.Desired == state.DesiredRun && len(nodes.NewCache(v).MatchingNodes(v.ServiceSpec(t.Spec))) > 1 {
			message := t.Key() + " writes to shared storage at " + target + ", so it waits if its node is lost"
			out = append(out, api.Notice{
				Stack: t.Stack, Service: t.Service, Severity: api.SeverityInfo, Action: action,
				Reason: state.Reason{ID: catalog.PlacementUnfenced, Message: message},
			})
		}
	}
	return slices.Compact(out)
}
