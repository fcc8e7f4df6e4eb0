package operate

import (
	"fmt"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/network/address"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Balancing is a request to turn virtual IPs, the routing mesh and Docker's DNS names on or off.
type Balancing struct {
	Stack    string // empty selects all stacks
	Service  string // empty selects all services of the stack
	Enable   bool
	VIPRange string // CIDR for virtual IPs allocated from now on; empty keeps the current range
}

// SetBalancing returns the changes for a request and a summary for the operator. It restarts no task.
func SetBalancing(v *state.View, b Balancing) (items []state.Item, summary string, err error) {
	if b.VIPRange != "" {
		if err := address.ValidateVIPRange(v, b.VIPRange); err != nil {
			return nil, "", fmt.Errorf("--vip-range %s: %w", b.VIPRange, err)
		}
		e, _ := v.Clusters.Get("cluster")
		e.Value.VIPRange = b.VIPRange
		items = append(items, state.Item{state.Put("cluster", e.Version, e.Value)})
	}
	selected := 0
	for key, e := range v.Services.All() {
		stack, name, _ := strings.Cut(key, "/")
		otherStack, otherService := b.Stack != "" && stack != b.Stack, b.Service != "" && name != b.Service
		if otherStack || otherService {
			continue
		}
		selected++
		if e.Value.Balanced != b.Enable {
			e.Value.Balanced = b.Enable
			e.Value.VIPs = nil
			e.Value.NamedVIPs = nil
			items = append(items, state.Item{state.Put(key, e.Version, e.Value)})
		}
	}
	if selected == 0 && b.Stack != "" {
		return nil, "", fmt.Errorf("%s: no such stack or service is deployed; list them with `gitopsctl status`",
			strings.TrimSuffix(state.ServiceKey(b.Stack, b.Service), "/"))
	}
	summary = "virtual IPs and the routing mesh are enabled for %s; published ports now answer on every node"
	if !b.Enable {
		summary = "virtual IPs and the routing mesh are disabled for %s; restart clients that cached a virtual IP"
	}
	return items, fmt.Sprintf(summary, state.Count(selected, "service")), nil
}
