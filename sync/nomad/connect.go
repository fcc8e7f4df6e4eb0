package nomad

import (
	"strconv"

	"github.com/gitopsd/gitopsd/sync/internal/fields"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file replaces Consul Connect with DNS names and network policy.

// upstreamsOf returns the upstreams blocks of a group's services.
func upstreamsOf(group *fields.Node) (out []*fields.Node) {
	for _, service := range group.All("service") {
		out = append(out, service.Get("connect").Get("sidecar_service").Get("proxy").All("upstreams")...)
	}
	return out
}

// addUpstreams sets the variables that lead to each upstream. Its local port works for a service of the same job.
func (t *task) addUpstreams() {
	for _, n := range upstreamsOf(t.node) {
		name, port := n.Get("destination_name").Str(), strconv.Itoa(int(n.Get("local_bind_port").Port()))
		t.setRuntime("NOMAD_UPSTREAM_IP_"+name, name+manifest.DiscoveryDomain)
		t.setRuntime("NOMAD_UPSTREAM_PORT_"+name, port)
		t.setRuntime("NOMAD_UPSTREAM_ADDR_"+name, name+manifest.DiscoveryDomain+":"+port)
	}
}

// readConnect admits the groups of the job that name a service as an upstream, at the ports that they chose.
func (t *task) readConnect(n *fields.Node, service string) {
	if !n.Exists() {
		return
	}
	if n.Get("native").Bool(false) || n.Get("gateway").Exists() {
		n.Refuse("needs Consul for a gateway or a native client; use a route, or a sidecar_service")
		return
	}
	rules, _ := t.Keys["allow"].(map[string]any)
	clients, _ := rules["ingress"].([]any)
	for _, other := range t.job.All("group") {
		for _, upstream := range upstreamsOf(other) {
			if upstream.Get("destination_name").Str() != service {
				continue
			}
			clients = append(clients, map[string]any{"service": notInName.ReplaceAllString(other.Label(), "-")})
			if f := &t.Frontends[len(t.Frontends)-1]; len(f.Ports) > 0 {
				f.Ports = append(f.Ports, manifest.FrontendPort{Port: upstream.Get("local_bind_port").Port(), Target: f.Ports[0].Target, Protocol: "tcp"})
			}
		}
	}
	if len(clients) > 0 {
		t.Keys["allow"] = map[string]any{"ingress": clients}
	}
	n.Notice("has no proxy and no mutual TLS. Use NOMAD_UPSTREAM_ADDR_NAME, because upstreams are not on localhost. The overlay " +
		"encrypts traffic. A service that groups of this job use admits only those; set allow under services: in gitops.yaml otherwise")
}
