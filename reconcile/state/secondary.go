package state

import "github.com/gitopsd/gitopsd/sync/manifest"

// This file defines secondary workers. Like a second Docker host, such a node opens the ports of a plain service only
// while it runs it, is the last choice for such a service, and serves no public route.

// The kinds of the records that may send clients to any node. The features in cluster/traffic declare them.
const (
	FloatingAddressKind = "floating-address"
	AddressSettingsKind = "address-settings"
	HookKind            = "hook"
)

// failoverServers is the least number of servers that outlasts the loss of one.
const failoverServers = 3

// nodeAnnouncements are the address settings that announce every node to clients.
type nodeAnnouncements struct {
	HealthPort uint16   `json:"healthPort"`
	DNSZones   []string `json:"dnsZones"`
	DNSTarget  string   `json:"dnsTarget"`
}

// RelianceOnEveryNode names what makes the cluster rely on every node, such as "a floating address", or returns "".
// No worker of such a cluster is secondary.
func (v *View) RelianceOnEveryNode() string {
	servers := 0
	for _, e := range v.Nodes.All() {
		if e.Value.Role != RoleWorker {
			servers++
		}
	}
	if servers >= failoverServers {
		return Count(servers, "server")
	}
	for range v.Records.Below(FloatingAddressKind + "/") {
		return "a floating address"
	}
	for range v.Records.Below(HookKind + "/") {
		return "a hook"
	}
	for _, e := range Records[nodeAnnouncements](AddressSettingsKind).All(v) {
		if e.Value.HealthPort != 0 {
			return "a health port"
		}
		if len(e.Value.DNSZones) > 0 && e.Value.DNSTarget != "none" {
			return "managed DNS records"
		}
	}
	return ""
}

// IsSecondary reports whether a node has joined as a secondary worker, and that is in effect.
func (v *View) IsSecondary(node string) bool {
	e := v.Nodes.Ref(node)
	return e != nil && e.Value.Secondary && e.Value.Role == RoleWorker && v.RelianceOnEveryNode() == ""
}

// IsSecondaryFor reports whether a node opens the ports of a service only while it runs it, because the node is
// secondary and the service is plain.
func (v *View) IsSecondaryFor(node string, spec *manifest.Service) bool {
	return IsPlain(spec) && v.IsSecondary(node)
}

// IsPlain reports whether a service comes from a Compose file, has one replica and declares nothing about its placement.
func IsPlain(spec *manifest.Service) bool {
	p := &spec.Placement
	isCompose := spec.ContainerFiles != "" // only that reader sets it
	isSingle := spec.Replicas <= 1 && spec.Autoscale == nil && !spec.IsGlobal()
	failsOver := spec.Standby != nil || spec.Exclusive
	namesNodes := spec.IsConstrained() || len(p.Spread)+len(p.Affinity)+len(p.AntiAffinity) > 0
	tunesScheduler := p.MaxPerNode != 0 || p.Priority != 0 || p.Pack || p.Preempt || p.Rebalance
	return isCompose && isSingle && !failsOver && !namesNodes && !tunesScheduler
}
