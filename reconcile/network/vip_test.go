package network_test

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/address"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// deployShop deploys a version of the stack shop. A service called dnsrr has that endpoint mode.
func deployShop(w *world.World, version int, services ...string) {
	stack := world.OneService("shop", 1)
	template := stack.Services[0]
	stack.Services = nil
	for _, name := range services {
		svc := template
		svc.Name, svc.Containers = name, []manifest.Container{{Name: name, Image: fmt.Sprint("web:", version)}}
		if name == manifest.EndpointDNSRR {
			svc.Endpoint = name
		}
		stack.Services = append(stack.Services, svc)
	}
	w.Propose(accept.Revision(w.View(), accept.Intake{Source: "fleet", Bundle: &manifest.Bundle{
		Source:   "fleet",
		Revision: manifest.Revision{Ref: "main", Commit: fmt.Sprint("c", version)},
		Stacks:   []manifest.Stack{stack},
		Found:    []manifest.FoundStack{{Name: "shop", Dir: "shop"}},
	}}))
	w.Rest(func(*state.View) {})
}

func TestVirtualIPsStayAndFreedAddressesComeLast(t *testing.T) {
	w := world.OneNode(t)
	deployShop(w, 0, "a", "b", "dnsrr")
	a, b := w.ShopVIP("a"), w.ShopVIP("b")
	if !strings.HasPrefix(a, "10.209.") || a == b || w.ShopVIP("dnsrr") != "" {
		t.Fatalf("virtual IPs: %q, %q and %q", a, b, w.ShopVIP("dnsrr"))
	}
	lastUse := map[string]int{}
	for version := 1; version <= 25; version++ { // 61 addresses last for 20 updates
		deployShop(w, version, "a", "b", "dnsrr")
		for addr := range w.ShopTasks() {
			if last, ok := lastUse[addr]; ok && version-last < 20 {
				t.Fatalf("update %d reuses %s of update %d", version, addr, last)
			}
			lastUse[addr] = version
		}
		if w.ShopVIP("a") != a || w.ShopVIP("b") != b {
			t.Fatalf("update %d changed a virtual IP", version)
		}
	}
}

func TestDeployedServicesWaitForTheOperator(t *testing.T) {
	w := world.OneNode(t)
	deployShop(w, 1, "old")
	old := w.View().Services.Ref("shop/old").Value // as 0.1.0 stored it
	old.Balanced = false
	old.VIPs = nil
	w.Put(state.Set("shop/old", old))
	deployShop(w, 2, "new", "old")
	notices, tasks := status.NetworkNotices(w.View()), w.ShopTasks()
	if w.ShopVIP("old") != "" || w.ShopVIP("new") == "" {
		t.Errorf("after the upgrade: old has %q, new has %q", w.ShopVIP("old"), w.ShopVIP("new"))
	}
	if len(notices) != 1 || notices[0].Reason.ID != catalog.NetworkVIPDisabled {
		t.Errorf("notices: %v", notices)
	}
	for _, bad := range []operate.Balancing{
		{Stack: "blog"}, {Stack: "shop", Service: "none"}, {VIPRange: "ten"}, {VIPRange: "10.211.0.0/16"},
		{VIPRange: "10.9.0.0/24"}, {VIPRange: "10.9.0.1/16"}, {VIPRange: "127.0.0.0/16"}, {VIPRange: "fd00::/16"},
	} {
		if _, _, err := operate.SetBalancing(w.View(), bad); err == nil {
			t.Errorf("%+v was accepted", bad)
		}
	}
	items, _, err := operate.SetBalancing(w.View(), operate.Balancing{Enable: true, VIPRange: "10.9.0.0/16"})
	if err != nil {
		t.Fatal(err)
	}
	w.Put(slices.Concat(items...)...)
	w.Rest(func(*state.View) {})
	if !strings.HasPrefix(w.ShopVIP("old"), "10.9.") || !strings.HasPrefix(w.ShopVIP("new"), "10.209.") {
		t.Errorf("after enabling: old has %q, new has %q", w.ShopVIP("old"), w.ShopVIP("new"))
	}
	if notices := status.NetworkNotices(w.View()); len(notices) > 0 || !maps.Equal(tasks, w.ShopTasks()) {
		t.Errorf("notices %v; tasks %v, before %v", notices, w.ShopTasks(), tasks)
	}
}

func TestOverlayFaultsNameLiveNodes(t *testing.T) {
	w := world.OneNode(t)
	w.Put(state.Set("n2", state.Node{Name: "n2", Unreachable: []string{"n1", "n3", "removed"}}),
		state.Set("n3", state.Node{Name: "n3", Unreachable: []string{"n1"}, Gone: &state.Gone{}}))
	faults := status.OverlayFaults(w.View())
	if len(faults) != 1 || !strings.HasPrefix(faults[0].Reason.Message, "n2 cannot reach n1 on 7442/udp") {
		t.Errorf("faults: %v", faults)
	}
	events := status.OverlayChanges(w.View(), "n2", nil)
	if len(events) != 1 || events[0].ID != status.ReasonOverlayRestored {
		t.Errorf("events: %v", events)
	}
}

func TestDefaultVIPRange(t *testing.T) {
	first := func(route string) string { return address.FirstVIPRange([]netip.Prefix{netip.MustParsePrefix(route)}) }
	for name, c := range map[string]struct{ stored, block, addr, want string }{
		"new cluster":                  {first("10.0.0.0/24"), "172.16.128.0/19", "10.0.0.1", "10.209."},
		"the site uses 10.0.0.0/8":     {first("10.0.0.0/8"), "172.16.128.0/19", "10.0.0.1", "198.19."},
		"a later node is in the range": {first("10.0.0.0/24"), "172.16.128.0/19", "10.209.0.1", "198.19."},
		"earlier cluster":              {"", "10.210.0.0/19", "10.0.0.1", "10.209."},
		"earlier one, second range":    {"", "172.16.0.0/19", "10.0.0.1", "198.19."},
	} {
		w := world.OneNode(t)
		w.Put(state.Set("cluster", state.Cluster{VIPRange: c.stored}),
			state.Set("n1", state.Node{Name: "n1", Block: c.block, Addr: c.addr, Platform: "linux/amd64", Format: state.Format}))
		if deployShop(w, 0, "web"); !strings.HasPrefix(w.ShopVIP("web"), c.want) {
			t.Errorf("%s: got %s", name, w.ShopVIP("web"))
		}
	}
}
