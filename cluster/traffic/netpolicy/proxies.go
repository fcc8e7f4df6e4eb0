package netpolicy

import (
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/proxylists"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// proxyNotices returns one error for each deployed stack whose trusted proxies miss a node, without an approval.
func proxyNotices(v *state.View) (out []api.Notice) {
	for name, e := range v.Stacks.All() {
		faulty := slices.DeleteFunc(slices.Clone(e.Value.ProxyLists), func(list state.ProxyList) bool {
			return list.IsApproved || len(proxylists.Missing(v, list)) == 0
		})
		if len(faulty) > 0 && e.Value.Applied != nil && !e.Value.Removing {
			why := state.Reason{ID: catalog.DockerRange, Message: proxylists.Explain(v, name, faulty)}
			out = append(out, api.Notice{Stack: name, Reason: why, Severity: api.SeverityError})
		}
	}
	return out
}
