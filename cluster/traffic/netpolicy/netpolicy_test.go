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

func TestRoutesAndPublishedPortsArePaths(t *testing.T) {
	item := state.Item{state.Set("n1", state.Node{Addr: "192.0.2.1"}), state.Set("n2", state.Node{Addr: "192.0.2.2"})}
	add := func(name string, published uint16, ingress, egress []manifest.AllowRule, routes ...manifest.Route) {
		spec := manifest.Service{
			Name: name, Allow: &manifest.Allow{}, Networks: []manifest.Attachment{{Network: name}}, Routes: routes,
			Ports: manifest.Ports{{Published: published, Target: 3000}},
		}
		if ingress != nil {
			spec.Allow.Ingress = &manifest.AllowList{Rules: ingress}
		}
		if egress != nil {
			spec.Allow.Egress = &manifest.AllowList{Rules: egress}
		}
		id, addrs := state.TaskID("s", name, 1, 1), map[string]string{name: fmt.Sprintf("10.0.%d.2", len(item))}
		item = append(item, state.Set(name, state.Spec{Service: spec}),
			state.Set("s/"+name, state.Service{Target: name, Balanced: name != "local"}),
			state.Set(id, state.Task{ID: id, Stack: "s", Service: name, Spec: name, Node: "n1", Addrs: addrs}))
	}
	onlyAPI := []manifest.AllowRule{{Service: "api"}}
	add("db", 8081, onlyAPI, nil, manifest.Route{Host: "db.test", Port: 3000, AllowFrom: []string{"198.51.100.0/24"}})
	add("office", 8082, []manifest.AllowRule{{CIDR: "192.0.2.0/24"}}, nil)
	add("other", 8083, nil, nil)
	add("picky", 8084, nil, []manifest.AllowRule{{Service: "other"}})
	add("local", 8085, nil, nil)
	store := state.New()
	if _, err := store.Try(time.Time{}, []state.Item{item}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		from, to, port string
		allowed        bool
		want           string
	}{
		{"198.51.100.9", "db", "3000", true, "only through the public route https://db.test"},
		{"203.0.113.9", "db", "3000", false, "no rule in x-gitops.allow.ingress"},
		{"other", "office", "3000", true, "only through port 8082 that s/office publishes, at the address of another"},
		{"other", "192.0.2.1", "8081", false, "no rule in x-gitops.allow.ingress of s/db"},
		{"other", "192.0.2.1", "8082", false, "no rule in"},
		{"other", "192.0.2.2", "8082", true, "s/office"},
		{"picky", "other", "3000", true, "only through port 8083 that s/other publishes, at the address of the client's"},
		{"picky", "192.0.2.2", "8083", false, "no rule in x-gitops.allow.egress"},
		{"203.0.113.9", "192.0.2.2", "8085", false, "only on the nodes that run it"},
		{"other", "192.0.2.2", "22", true, "outside the task networks"},
	} {
		q := api.ConnectionQuery{From: c.from, To: c.to, Port: c.port}
		verdict, err := explain(store.View(), func(string) bool { return true }, q)
		if got := fmt.Sprintf("%+v %v", verdict, err); verdict.Allowed != c.allowed || !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
