package worker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// refusing is a network layer that makes no network while it has a reason.
type refusing struct {
	Network
	why error
}

// telling is a network layer that keeps what it was told last.
type telling struct {
	Network
	left      network.State // of an earlier run
	peers     []network.Peer
	calls     int
	ports     int // how often it was told what is published
	names     network.Names
	published []network.Service
	why       error
	made      []string // networks, also those that were there
}

func (n *telling) List(context.Context) (network.State, error) { return n.left, nil }
func (n *telling) SetPublished(_ context.Context, all []network.Service) error {
	n.ports++
	n.published = all
	return nil
}
func (n *telling) SetNames(_ context.Context, told network.Names) error { n.names = told; return nil }
func (n *telling) EnsureNetwork(_ context.Context, made network.Network) error {
	n.made = append(n.made, made.ID)
	return nil
}
func (n *telling) SetPeers(_ context.Context, peers []network.Peer) error {
	n.peers = peers
	n.calls++
	return n.why
}

func (r *refusing) EnsureNetwork(context.Context, network.Network) error { return r.why }
func (r *refusing) Attach(context.Context, network.Endpoint) (string, error) {
	return "/ns", nil
}

// A network with the address of another node would cut this one off from it, from the first pass on.
func TestNetworkDoesNotTakeTheAddressOfANode(t *testing.T) {
	log := &oneLog{state: statetest.New()}
	w := New(Config{Node: "n1", Network: &telling{}, Log: log})
	if err := log.Report(t.Context(), []state.Item{
		{state.Set("n2", state.Node{Name: "two", Addr: "192.168.7.2"})},
		{state.Set("shop_bad", state.Network{Subnets: map[string]string{"n1": "192.168.0.0/16"}})},
		{state.Set("shop_good", state.Network{Subnets: map[string]string{"n1": "192.168.8.0/24"}})},
	}, nil); err != nil {
		t.Fatal(err)
	}
	var task converge.Assignment
	task.Spec = manifest.Service{Networks: []manifest.Attachment{{Network: "shop_bad"}, {Network: "shop_good"}}}
	w.ensureNetworks(t.Context(), log.View(), []converge.Assignment{task})
	if err := w.networkErrors["shop_bad"]; len(w.networkErrors) != 1 || err == nil || !strings.Contains(err.Error(), "the address 192.168.7.2 of node two") {
		t.Errorf("refused are %v", w.networkErrors)
	}
}

// A task whose network could not be made says why, and not that the network is not there; once it can be made, the task starts.
func TestTaskSaysWhyItsNetworkWasRefused(t *testing.T) {
	log := &oneLog{state: statetest.New()}
	nets := &refusing{why: errors.New("network shop_default: subnet 10.0.0.0/24 overlaps 10.0.0.1/16 of the host's eth0; give it another subnet")}
	w := New(Config{Node: "n1", Network: nets, Log: log})
	made := state.Network{Stack: "shop", Subnets: map[string]string{"n1": "10.0.0.0/24"}}
	if err := log.Report(t.Context(), []state.Item{{state.Set("shop_default", made)}}, nil); err != nil {
		t.Fatal(err)
	}
	var task converge.Assignment
	task.ID, task.Addrs = "shop/web.1.1", map[string]string{"shop_default": "10.0.0.2"}
	task.Spec = manifest.Service{Networks: []manifest.Attachment{{Network: "shop_default"}}}
	attach := func() error {
		w.ensureNetworks(t.Context(), log.View(), []converge.Assignment{task})
		j := taskrun.Job{Host: &w.host, Task: task, Nets: w.networks, NetworkErrs: w.networkErrors}
		_, err := j.AttachNetworks(t.Context())
		return err
	}
	for range 2 { // it is told in each pass
		if err := attach(); err == nil || !strings.Contains(err.Error(), "overlaps 10.0.0.1/16 of the host's eth0; give it another subnet") {
			t.Errorf("got %v", err)
		}
	}
	nets.why = nil
	if err := attach(); err != nil {
		t.Errorf("when nothing is in the way any more: %v", err)
	}
}

// A bridge that somebody deleted or changed is set right, although the log says nothing new of its network.
func TestNetworksAreLookedAtAgain(t *testing.T) {
	nets := &telling{}
	w := New(Config{Node: "n1", Network: nets, Log: &oneLog{state: statetest.New()}})
	w.networks["shop_default"], w.networks["blog_default"] = network.Network{ID: "shop_default"}, network.Network{ID: "blog_default"}
	w.checkBridges(t.Context())
	if want := []string{"blog_default", "shop_default"}; !slices.Equal(nets.made, want) {
		t.Errorf("looked at %v, want %v", nets.made, want)
	}
}

// onNodes is a log of three nodes: n1 has shop/web.1, n2 has shop/web.2, shop/db.1 on an internal network, and blog/web.1, n3 has shop/web.3.
func onNodes(t *testing.T) (*oneLog, func(...state.Change)) {
	t.Helper()
	log := &oneLog{state: statetest.New()}
	put := func(changes ...state.Change) {
		t.Helper()
		for _, c := range changes {
			if err := log.Report(t.Context(), []state.Item{{c}}, nil); err != nil {
				t.Fatal(err)
			}
		}
	}
	put(state.Set("shop_default", state.Network{Subnets: map[string]string{"n1": "10.1.0.0/24", "n2": "10.2.0.0/24", "n3": "10.3.0.0/24"}}),
		state.Set("shop_inner", state.Network{Internal: true, Subnets: map[string]string{"n1": "10.1.1.0/24", "n2": "10.2.1.0/24"}}),
		state.Set("blog_default", state.Network{Subnets: map[string]string{"n2": "10.2.2.0/24"}}))
	for i, id := range []string{"n1", "n2", "n3"} {
		put(state.Set(id, state.Node{Name: id, Addr: fmt.Sprintf("192.0.2.%d", i+1), Block: fmt.Sprintf("10.%d.0.0/16", i+1), Overlay: "key-" + id}))
	}
	task := func(stack, service, node string, slot int, addrs map[string]string) {
		spec := manifest.Service{Name: service}
		for _, n := range slices.Sorted(maps.Keys(addrs)) {
			spec.Networks = append(spec.Networks, manifest.Attachment{Network: n})
		}
		hash := stack + service + fmt.Sprint(len(addrs))
		id := fmt.Sprintf("%s/%s.%d.1", stack, service, slot)
		put(state.Set(hash, state.Spec{Service: spec}), state.Set(id, state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy}),
			state.Set(id, state.Task{ID: id, Stack: stack, Service: service, Node: node, Spec: hash, Desired: state.DesiredRun, Addrs: addrs}))
	}
	task("shop", "web", "n1", 1, map[string]string{"shop_default": "10.1.0.2", "shop_inner": "10.1.1.2"})
	task("shop", "web", "n2", 2, map[string]string{"shop_default": "10.2.0.2", "shop_inner": "10.2.1.2"})
	task("shop", "web", "n3", 3, map[string]string{"shop_default": "10.3.0.2"})
	task("shop", "db", "n2", 1, map[string]string{"shop_inner": "10.2.1.3"})
	task("blog", "web", "n2", 1, map[string]string{"blog_default": "10.2.2.2"})
	return log, put
}

// reaching is a worker of n1 that has taken one pass over the log's tasks, as far as names and ways go.
func reaching(t *testing.T, log *oneLog, nets *telling) (w *Worker, pass func()) {
	t.Helper()
	w = New(Config{Node: "n1", Network: nets, Log: log})
	if err := w.adoptNetworks(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.lastReports["shop/web.1.1"] = state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy}
	pass = func() {
		view := log.View()
		assigned := w.assignments(view)
		w.ensureNetworks(t.Context(), view, assigned)
		w.makeReachable(t.Context(), view, assigned)
	}
	pass()
	return w, pass
}

// listed is what a network's names lead to, as "web.shop: 10.1.0.2 10.2.0.2".
func listed(n network.Names, id string) (out []string) {
	for _, r := range n.Records[id] {
		line := r.Names[0] + ":"
		for _, a := range r.Addrs {
			line += " " + a.String()
		}
		out = append(out, line)
	}
	slices.Sort(out)
	return out
}

func TestNamesOfTasksOnOtherNodes(t *testing.T) {
	log, put := onNodes(t)
	nets := &telling{}
	_, pass := reaching(t, log, nets)
	want := func(id string, lines ...string) {
		t.Helper()
		if got := listed(nets.names, id); !slices.Equal(got, lines) {
			t.Errorf("%s: %q, want %q", id, got, lines)
		}
	}
	want("shop_default", "web.shop: 10.1.0.2 10.2.0.2 10.3.0.2")
	want("shop_inner", "db.shop: 10.2.1.3", "web.shop: 10.1.1.2 10.2.1.2")
	want("blog_default") // no task of this node is on it
	if len(nets.names.Clients) != 1 {
		t.Errorf("clients: %+v", nets.names.Clients)
	}

	gone, _ := log.View().Nodes.Get("n3")
	gone.Value.Gone = &state.Gone{}
	put(state.Set("n3", gone.Value))
	pass()
	want("shop_default", "web.shop: 10.1.0.2 10.2.0.2")

	put(state.Set("shop/db.1.1", state.Report{Phase: state.PhaseRunning, Health: state.HealthStarting}))
	stopping, _ := log.View().Tasks.Get("shop/web.2.1")
	stopping.Value.Desired = state.DesiredStop
	put(state.Set("shop/web.2.1", stopping.Value))
	pass()
	want("shop_default", "web.shop: 10.1.0.2")
	want("shop_inner", "db.shop:", "web.shop: 10.1.1.2") // a name that exists

	// An address that the file names is not of the node's block, and nothing leads to it.
	fixed, _ := log.View().Tasks.Get("shop/web.3.1")
	fixed.Value.Addrs = map[string]string{"shop_default": "172.30.0.2"}
	gone.Value.Gone = nil
	put(state.Set("n3", gone.Value), state.Set("shop/web.3.1", fixed.Value))
	pass()
	want("shop_default", "web.shop: 10.1.0.2")
}

// A network whose subnet somebody chose has it on all nodes: ways and names lead to the single addresses of its tasks. Two tasks may have one address for a while.
func TestSubnetOfItsOwnSpansNodes(t *testing.T) {
	log, put := onNodes(t)
	const subnet = "172.30.0.0/24"
	put(state.Set("plan", state.Network{Subnet: subnet, Subnets: map[string]string{"n1": subnet, "n2": subnet, "n3": subnet}}),
		state.Set("plan", state.Spec{Service: manifest.Service{Name: "web", Networks: []manifest.Attachment{{Network: "plan"}}}}))
	task := func(slot, gen int, node, addr string, desired state.Desired) {
		id := state.TaskID("plan", "web", slot, gen)
		put(state.Set(id, state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy}),
			state.Set(id, state.Task{ID: id, Stack: "plan", Service: "web", Slot: slot, Gen: gen, Node: node, Spec: "plan", Desired: desired, Addrs: map[string]string{"plan": addr}}))
	}
	task(1, 1, "n1", "172.30.0.2", state.DesiredRun)
	task(2, 2, "n2", "172.30.0.9", state.DesiredStop) // goes, and has the address of the next one
	task(2, 4, "n3", "172.30.0.9", state.DesiredRun)
	task(3, 3, "n3", "172.30.0.4", state.DesiredRun)
	task(1, 5, "n2", "172.30.0.2", state.DesiredStop) // its address is led to on this node
	nets := &telling{}
	reaching(t, log, nets)
	got := map[string]map[string][]netip.Addr{}
	for _, p := range nets.peers {
		if _, part := p.Subnets["plan"]; part {
			t.Errorf("%s has %s as a part of its block", p.Node, subnet)
		}
		got[p.Node] = p.Hosts
	}
	addr := netip.MustParseAddr
	want := map[string]map[string][]netip.Addr{"n2": nil, "n3": {"plan": {addr("172.30.0.4"), addr("172.30.0.9")}}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("led to %v, want %v", got, want)
	}
	if names := listed(nets.names, "plan"); !slices.Equal(names, []string{"web.plan: 172.30.0.9 172.30.0.4"}) {
		t.Errorf("names: %q", names)
	}
}

func TestPeersAreToldWhenTheyChange(t *testing.T) {
	log, put := onNodes(t)
	nets := &telling{}
	_, pass := reaching(t, log, nets)
	prefix := netip.MustParsePrefix
	want := []network.Peer{
		{Node: "n2", Addr: netip.MustParseAddr("192.0.2.2"), Block: prefix("10.2.0.0/16"), Key: "key-n2",
			Subnets: map[string]netip.Prefix{"shop_default": prefix("10.2.0.0/24"), "shop_inner": prefix("10.2.1.0/24")}},
		{Node: "n3", Addr: netip.MustParseAddr("192.0.2.3"), Block: prefix("10.3.0.0/16"), Key: "key-n3",
			Subnets: map[string]netip.Prefix{"shop_default": prefix("10.3.0.0/24")}},
	}
	want[0].PublicMesh = netip.MustParseAddr("240.40.8.0")
	want[1].PublicMesh = netip.MustParseAddr("240.40.12.0")
	if !reflect.DeepEqual(nets.peers, want) {
		t.Errorf("told %+v, want %+v", nets.peers, want)
	}
	pass()
	if nets.calls != 1 {
		t.Errorf("told %d times of the same", nets.calls)
	}
	nets.why = errors.New("no such device")
	put(state.Set("n4", state.Node{Name: "n4", Block: "10.4.0.0/16"})) // joins, and has no address yet
	pass()
	if nets.calls != 1 {
		t.Errorf("told of a node without an address: %+v", nets.peers)
	}
	n3, _ := log.View().Nodes.Get("n3")
	put(state.Delete[state.Node]("n3", n3.Version))
	pass()
	if nets.calls != 2 || len(nets.peers) != 1 {
		t.Errorf("call %d of %+v", nets.calls, nets.peers)
	}
	pass() // what failed is tried again
	nets.why = nil
	pass()
	pass()
	if nets.calls != 4 {
		t.Errorf("%d calls, want 4: two that failed, one that went well", nets.calls)
	}
}

// A node that was removed while the agent was down must go, also when it was the last one; a machine that was always alone is told nothing.
func TestPeersLeftFromAnEarlierRun(t *testing.T) {
	for _, left := range []bool{true, false} {
		log := &oneLog{state: statetest.New()}
		nets := &telling{left: network.State{Peers: left}}
		reaching(t, log, nets)
		if (nets.calls == 1) != left || len(nets.peers) != 0 {
			t.Errorf("left %t: told %d times, of %v", left, nets.calls, nets.peers)
		}
	}
}

// A service that waits to take over the port of another one leaves it to that one, until it has a task to answer there.
func TestPortIsOfWhoAnswers(t *testing.T) {
	log, put := onNodes(t)
	nets := &telling{}
	w := New(Config{Node: "n1", Network: nets, Log: log})
	well := state.Report{Phase: state.PhaseRunning, Health: state.HealthHealthy}
	task := func(name string, desired state.Desired) {
		id := "site/" + name + ".1.1"
		spec := manifest.Service{
			Name:     name,
			Ports:    []manifest.Port{{Published: 80, Target: 80}},
			Networks: []manifest.Attachment{{Network: "shop_default"}},
		}
		w.lastReports[id] = well
		put(state.Set(name, state.Spec{Service: spec}), state.Set(id, well), state.Set(id, state.Task{
			ID: id, Stack: "site", Service: name, Node: "n1", Spec: name, Desired: desired,
			Addrs: map[string]string{"shop_default": "10.1.0.9"},
		}))
	}
	for _, c := range []struct {
		front, web state.Desired
		want       string
	}{
		{state.DesiredReady, state.DesiredRun, "site/web"},
		{state.DesiredRun, state.DesiredStop, "site/front"},
	} {
		task("front", c.front)
		task("web", c.web)
		w.makeReachable(t.Context(), log.View(), nil)
		got := nets.published
		if len(got) != 1 || got[0].Key != c.want {
			t.Errorf("published: %+v, want the port of %s", got, c.want)
		}
	}
}

// A worker that begins tells once that nothing is published, where that is so: rules of an earlier run have to go, and the network layer writes no names before it knows
// the ports, too.
func TestNothingPublishedIsTold(t *testing.T) {
	log, _ := onNodes(t)
	nets := &telling{}
	w := New(Config{Node: "n1", Network: nets, Log: log})
	if err := w.adoptNetworks(t.Context()); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		w.makeReachable(t.Context(), log.View(), nil)
	}
	if nets.ports != 1 {
		t.Errorf("it was told %d times what is published, want once", nets.ports)
	}
}
