package decide_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// vipWorld is a cluster of one node.
func vipWorld(t *testing.T) *world {
	w := &world{t: t, state: statetest.New(), now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	node := state.Node{Name: "n1", Block: "10.210.0.0/19", Platform: "linux/amd64", Format: state.Format}
	w.put(state.Set("n1", node), state.Set("fleet", state.Source{Name: "fleet", Yes: true}),
		state.Set("cluster", state.Cluster{Pool: []string{"10.210.0.0/15"}, Overlay: "wireguard on port 7442"}))
	return w
}

// deployShop deploys a version of the stack shop. A service called dnsrr has that endpoint mode.
func (w *world) deployShop(version int, services ...string) {
	stack := oneService("shop", 1)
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
	w.propose(accept.Revision(w.view(), accept.Intake{Source: "fleet", Bundle: &manifest.Bundle{
		Source:   "fleet",
		Revision: manifest.Revision{Ref: "main", Commit: fmt.Sprint("c", version)},
		Stacks:   []manifest.Stack{stack},
		Found:    []manifest.FoundStack{{Name: "shop", Dir: "shop"}},
	}}))
	w.rest(func(*state.View) {})
}

func (w *world) shopVIP(service string) string {
	e, _ := w.view().Services.Get("shop/" + service)
	return e.Value.VIPs["shop_default"]
}

// shopTasks maps addresses to task IDs.
func (w *world) shopTasks() map[string]string {
	out := map[string]string{}
	for id, task := range w.view().Tasks.All() {
		out[task.Value.Addrs["shop_default"]] = id
	}
	return out
}

func TestVirtualIPsStayAndFreedAddressesComeLast(t *testing.T) {
	w := vipWorld(t)
	w.deployShop(0, "a", "b", "dnsrr")
	a, b := w.shopVIP("a"), w.shopVIP("b")
	if !strings.HasPrefix(a, "10.209.") || a == b || w.shopVIP("dnsrr") != "" {
		t.Fatalf("virtual IPs: %q, %q and %q", a, b, w.shopVIP("dnsrr"))
	}
	lastUse := map[string]int{}
	for version := 1; version <= 25; version++ { // 61 addresses last for 20 updates
		w.deployShop(version, "a", "b", "dnsrr")
		for addr := range w.shopTasks() {
			if last, ok := lastUse[addr]; ok && version-last < 20 {
				t.Fatalf("update %d reuses %s of update %d", version, addr, last)
			}
			lastUse[addr] = version
		}
		if w.shopVIP("a") != a || w.shopVIP("b") != b {
			t.Fatalf("update %d changed a virtual IP", version)
		}
	}
}

func TestDeployedServicesWaitForTheOperator(t *testing.T) {
	w := vipWorld(t)
	w.deployShop(1, "old")
	old := w.view().Services.Ref("shop/old").Value // as 0.1.0 stored it
	old.Balanced = false
	old.VIPs = nil
	w.put(state.Set("shop/old", old))
	w.deployShop(2, "new", "old")
	notices, tasks := status.NetworkNotices(w.view()), w.shopTasks()
	if w.shopVIP("old") != "" || w.shopVIP("new") == "" {
		t.Errorf("after the upgrade: old has %q, new has %q", w.shopVIP("old"), w.shopVIP("new"))
	}
	if len(notices) != 1 || notices[0].Reason.ID != catalog.NetworkVIPDisabled {
		t.Errorf("notices: %v", notices)
	}
	for _, bad := range []operate.Balancing{
		{Stack: "blog"}, {Stack: "shop", Service: "none"}, {VIPRange: "ten"}, {VIPRange: "10.211.0.0/16"},
		{VIPRange: "10.9.0.0/24"}, {VIPRange: "10.9.0.1/16"}, {VIPRange: "127.0.0.0/16"}, {VIPRange: "fd00::/16"},
	} {
		if _, _, err := operate.SetBalancing(w.view(), bad); err == nil {
			t.Errorf("%+v was accepted", bad)
		}
	}
	items, _, err := operate.SetBalancing(w.view(), operate.Balancing{Enable: true, VIPRange: "10.9.0.0/16"})
	if err != nil {
		t.Fatal(err)
	}
	w.put(slices.Concat(items...)...)
	w.rest(func(*state.View) {})
	if !strings.HasPrefix(w.shopVIP("old"), "10.9.") || !strings.HasPrefix(w.shopVIP("new"), "10.209.") {
		t.Errorf("after enabling: old has %q, new has %q", w.shopVIP("old"), w.shopVIP("new"))
	}
	if notices := status.NetworkNotices(w.view()); len(notices) > 0 || !maps.Equal(tasks, w.shopTasks()) {
		t.Errorf("notices %v; tasks %v, before %v", notices, w.shopTasks(), tasks)
	}
}

func TestOverlayFaultsNameLiveNodes(t *testing.T) {
	w := vipWorld(t)
	w.put(state.Set("n2", state.Node{Name: "n2", Unreachable: []string{"n1", "n3", "removed"}}),
		state.Set("n3", state.Node{Name: "n3", Unreachable: []string{"n1"}, Gone: &state.Gone{}}))
	faults := status.OverlayFaults(w.view())
	if len(faults) != 1 || !strings.HasPrefix(faults[0].Reason.Message, "n2 cannot reach n1 on 7442/udp") {
		t.Errorf("faults: %v", faults)
	}
	events := status.OverlayChanges(w.view(), "n2", nil)
	if len(events) != 1 || events[0].ID != status.ReasonOverlayRestored {
		t.Errorf("events: %v", events)
	}
}
