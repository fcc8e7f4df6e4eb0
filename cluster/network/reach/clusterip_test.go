package reach

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The proxy passes the firewall, so it serves only the clients that may reach every destination, even one without tasks.
func TestSplitRespectsNetworkPolicy(t *testing.T) {
	version := func(key string, allow *manifest.Allow) endpoints.Service {
		return endpoints.Service{Key: key, Manifest: &manifest.Service{
			Networks: []manifest.Attachment{{Network: "pods"}},
			Routes:   []manifest.Route{{Internal: true, Frontend: "api", FrontendPort: 80, Port: 8000, Weight: 1}},
			Allow:    allow,
		}}
	}
	client := func(name, addr string) endpoints.Service {
		task := &state.Task{Stack: "shop", Service: name, Node: "n1", Addrs: map[string]string{"pods": addr}}
		spec := &manifest.Service{}
		return endpoints.Service{Manifest: spec, Tasks: []endpoints.Task{{Task: task, Manifest: spec}}}
	}
	rule := manifest.AllowRule{Service: "tester", Ports: []manifest.PortRange{{First: 8000, Last: 8000, Protocol: "tcp"}}}
	all := []endpoints.Service{
		version("shop/v1", nil),
		version("shop/v2", &manifest.Allow{Ingress: &manifest.AllowList{Rules: []manifest.AllowRule{rule}}}),
		client("tester", "10.210.0.2"),
		client("other", "10.210.0.3"),
	}
	w := New(Config{Node: "n1"})
	w.proxy.Destinations = []netip.AddrPort{netip.MustParseAddrPort("10.209.0.1:80")}
	vip := w.clusterVIP(state.ClusterIP{Name: "api", Network: "pods", Addr: "10.209.0.1"}, nil, all, visibility{})
	if got := fmt.Sprint(vip.Proxied); got != "[{80 [10.210.0.2]}]" {
		t.Errorf("the proxied clients are %s", got)
	}
}
