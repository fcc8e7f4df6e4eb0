package datasafety

import (
	"fmt"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// unreachableNotices names the ways out for the services whose data is on a lost node. A service does that itself,
// unless its one reason is taken, as by a rollback.
func unreachableNotices(v *state.View, now plan.Now) (out []api.Notice) {
	seen := map[string]bool{}
	for _, e := range v.Volumes.All() {
		vol := e.Value
		if vol.Orphan || !nodes.IsLost(v, vol.Node) {
			continue
		}
		for _, service := range volumes.ServicesNeeding(v, vol) {
			if seen[service] || !hidesAwaitedNode(v, service) {
				continue
			}
			node := v.NodeName(vol.Node)
			n := api.Notice{Severity: api.SeverityWarning}
			n.Stack, n.Service, _ = strings.Cut(service, "/")
			n.Reason = state.Reason{ID: catalog.TaskNodeAwaited, Message: fmt.Sprintf(
				"the data of %s (%s %s) is on %s, which is unreachable", service, vol.Kind, vol.Name, node)}
			n.Action = "bring " + node + " back" + waysBack(v, now, vol, " --node-lost") +
				", or start without the data with `gitopsctl volume forget " + manifest.ShellWord(volumes.Key(vol)) + " --force`"
			seen[service], out = true, append(out, n)
		}
	}
	return out
}

func hidesAwaitedNode(v *state.View, key string) bool {
	svc, _ := v.Services.Get(key)
	spec, _ := v.Specs.Get(svc.Value.Target)
	stack, service, _ := strings.Cut(key, "/")
	why := svc.Value.Reason
	return why.ID != "" && !rollout.Awaits(why) && !spec.Value.Service.IsGlobal() &&
		len(deployment.HoldsOn(v, stack, service)) == 0
}
