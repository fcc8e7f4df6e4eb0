package netpolicy

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestExplain(t *testing.T) {
	item := state.Item{state.Set("back", state.Network{Internal: true})}
	add := func(key, network, addr string, allow *manifest.Allow) {
		stack, name, _ := strings.Cut(key, "/")
		id := state.TaskID(stack, name, len(item), 1)
		spec := manifest.Service{
			Allow: allow, Networks: []manifest.Attachment{{Network: network}}, Ports: manifest.Ports{{Target: 80}},
		}
		task := state.Task{ID: id, Stack: stack, Service: name, Spec: id, Addrs: map[string]string{network: addr}}
		item = append(item, state.Set(id, state.Spec{Service: spec}), state.Set(id, task))
	}
	add("shop/db", "net", "10.0.0.2", &manifest.Allow{Ingress: &manifest.AllowList{Rules: []manifest.AllowRule{
		{Service: "web", Ports: []manifest.PortRange{{First: 80, Last: 81, Protocol: "tcp"}}},
		{Service: "ops/*"}, {CIDR: "192.0.2.0/24"},
	}}})
	add("shop/web", "net", "10.0.0.3", nil)
	add("blog/web", "net", "10.0.0.4", nil)
	add("ops/probe", "net", "10.0.0.5", nil)
	add("ops/probe", "net", "10.0.0.6", &manifest.Allow{Egress: &manifest.AllowList{}})
	add("shop/closed", "back", "10.0.1.2", nil)
	add("hidden/vault", "net", "10.0.0.7", nil)
	store := state.New()
	if _, err := store.Try(time.Time{}, []state.Item{item}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		from, to, port string
		allowed        bool
		want           string
	}{
		{"shop/web", "db", "81", true, "ingress[0]"},
		{"10.0.0.5", "db", "1/udp", true, "ingress[1]"},
		{"192.0.2.9", "db", "80", true, "ingress[2]"},
		{"shop/web", "db", "80/udp", false, "no rule in"},
		{"blog/web", "db", "80", false, "no rule in"},
		{"probe", "db", "80", false, "Mixed:true"},
		{"192.0.2.9", "db", "81", false, "does not publish"},
		{"closed", "192.0.2.9", "80", false, "no route"},
		{"web", "db", "80", false, "ambiguous"},
		{"db", "db", "0", false, "invalid port"},
		{"db", "vault", "80", false, "no service"},
	} {
		sees := func(stack string) bool { return stack != "hidden" }
		verdict, err := explain(store.View(), sees, api.ConnectionQuery{From: c.from, To: c.to, Port: c.port})
		got := fmt.Sprintf("%+v %v", verdict, err)
		if verdict.Allowed != c.allowed || !strings.Contains(got, c.want) || strings.Contains(got, "hidden") {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
