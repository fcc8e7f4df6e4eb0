package status

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/address"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Reasons about virtual IPs, the routing mesh and the overlay.
const (
	ReasonOverlayRestored = "overlay.restored"
)

// NetworkNotice describes services that work, but without a virtual IP or the routing mesh.
type NetworkNotice struct {
	Stacks []string     `json:"stacks"`
	Reason state.Reason `json:"reason"`
}

// NetworkNotices returns the notices for the whole cluster.
func NetworkNotices(v *state.View) []NetworkNotice {
	var out []NetworkNotice
	notice := func(id string, services []string, problem, next string) {
		if len(services) == 0 {
			return
		}
		n := NetworkNotice{Reason: state.Reason{ID: id, Message: abbreviateList(services) + ": " + problem}.Advise("%s", next)}
		for _, key := range services {
			n.Stacks = append(n.Stacks, lookup.StackName(key))
		}
		n.Stacks = slices.Compact(n.Stacks)
		out = append(out, n)
	}
	var disabled, unallocated []string
	for key, e := range v.Services.All() {
		spec := v.FindSpec(e.Value.Target)
		if spec == nil || e.Value.Removing || len(spec.Networks) == 0 {
			continue
		}
		lacksVIP := func(at manifest.Attachment) bool {
			return address.WantsVIP(spec, at) && e.Value.VIPs[at.Network] == ""
		}
		if !e.Value.Balanced {
			disabled = append(disabled, key)
		} else if slices.ContainsFunc(spec.Networks, lacksVIP) {
			unallocated = append(unallocated, key)
		}
	}
	notice(catalog.NetworkVIPDisabled, disabled, "virtual IPs and the routing mesh are off",
		"Run `gitopsctl network enable`; it restarts nothing and opens published ports on every node")
	notice(catalog.NetworkVIPUnavailable, unallocated, "no virtual IP is allocated, so DNS returns task addresses",
		"If this persists, set a free range with `gitopsctl network enable --vip-range CIDR`")
	notice(catalog.NetworkUnencrypted, findUnencrypted(v), "a network asks for encryption, but traffic between nodes is sent in "+
		"the clear", "Run all nodes with `--overlay wireguard`, or remove `encrypted` from its driver_opts")
	shared := map[string][]string{} // ports by the services that share them
	for _, p := range endpoints.SharedPorts(v) {
		key := strings.Join(p.Services, " ")
		shared[key] = append(shared[key], fmt.Sprintf("%d/%s", p.Port, p.Protocol))
	}
	for _, key := range state.Keys(shared) {
		notice(catalog.PortShared, strings.Fields(key), fmt.Sprintf("each publishes %s and so answers only on the nodes "+
			"that run it", abbreviateList(shared[key])), "Use different ports for the routing mesh, or set `mode: host`")
	}
	return out
}

// findUnencrypted returns the stacks that ask for encryption in a cluster whose overlay has none.
func findUnencrypted(v *state.View) (stacks []string) {
	cluster, _ := v.Clusters.Get("cluster")
	if overlay := cluster.Value.Overlay; overlay == "" || strings.HasPrefix(overlay, "wireguard") {
		return nil
	}
	asksForEncryption := func(p manifest.Problem) bool { return p.Rule == manifest.RuleEncryptedNetwork }
	for name, e := range v.Stacks.All() {
		if slices.ContainsFunc(e.Value.Wanted.Problems, asksForEncryption) {
			stacks = append(stacks, name)
		}
	}
	return stacks
}

func abbreviateList(items []string) string {
	const shown = 3
	if len(items) <= shown {
		return strings.Join(items, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(items[:shown], ", "), len(items)-shown)
}

// OverlayFault is a pair of live nodes whose tasks cannot reach each other.
type OverlayFault struct {
	From   string       `json:"from"` // name of the node that reports it
	To     string       `json:"to"`
	Reason state.Reason `json:"reason"`
}

// OverlayFaults returns the faults that nodes report. It leaves out nodes that are gone, and those
// whose own fault is the cause.
func OverlayFaults(v *state.View) []OverlayFault {
	var out []OverlayFault
	for from, n := range v.Nodes.All() {
		for _, to := range n.Value.Unreachable {
			if isOverlayPeerLive(v, from) && isOverlayPeerLive(v, to) && nodes.CanConfigureOverlay(v, from, to) {
				out = append(out, OverlayFault{v.NodeName(from), v.NodeName(to), describeOverlayFault(v, from, to)})
			}
		}
	}
	return out
}

// OverlayChanges returns the events for a node that replaces its list of unreachable peers.
func OverlayChanges(v *state.View, node string, unreachable []string) []state.Reason {
	stored, _ := v.Nodes.Get(node)
	var out []state.Reason
	for _, id := range unreachable {
		if !slices.Contains(stored.Value.Unreachable, id) && nodes.CanConfigureOverlay(v, node, id) {
			out = append(out, describeOverlayFault(v, node, id))
		}
	}
	for _, id := range stored.Value.Unreachable {
		if !slices.Contains(unreachable, id) && isOverlayPeerLive(v, id) {
			message := fmt.Sprintf("%s can reach %s through the overlay again", v.NodeName(node), v.NodeName(id))
			out = append(out, state.Reason{ID: ReasonOverlayRestored, Message: message})
		}
	}
	return out
}

func isOverlayPeerLive(v *state.View, id string) bool {
	n := v.Nodes.Ref(id)
	return n != nil && n.Value.Gone == nil
}

func describeOverlayFault(v *state.View, from, to string) state.Reason {
	cluster, _ := v.Clusters.Get("cluster")
	detail := "by its task addresses; allow routed traffic between the nodes' address blocks"
	if kind, port, ok := strings.Cut(cluster.Value.Overlay, " on port "); ok && kind != "routes" {
		detail = "on " + port + "/udp; either that machine is down, or this port must be opened in both directions"
	}
	message := fmt.Sprintf("%s cannot reach %s %s", v.NodeName(from), v.NodeName(to), detail)
	return state.Reason{ID: catalog.OverlayUnreachable, Message: message}
}
