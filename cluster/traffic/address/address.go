// Package address leads clients to the ready nodes: through floating addresses, DNS records and a health endpoint.
// It also withdraws a node from all of them before its drain begins.
//
// The leader assigns each floating address to one node (lease.go), and every node brings its interfaces in line with
// that and reports (node.go). Two machines that answer for one address lose connections but no data, whereas an
// address that nobody holds is an outage. So a holder without a leader does not give up when time passes, as an
// exclusive task does, but when another machine answers for the address.
package address

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/network/floating"
	"github.com/gitopsd/gitopsd/cluster/traffic/routing"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	leases         state.Records[lease]               = state.FloatingAddressKind // by address
	reports        state.Records[map[string]report]   = "floating-report"         // on a node, by address
	settingsRecord state.Records[api.AddressSettings] = state.AddressSettingsKind
	healthFaults   state.Records[string]              = "health-endpoint" // on a node, while it cannot listen
	departures     state.Records[departure]           = "departure"       // by node ID
	hostRecords    state.Records[hostStatus]          = "dns-host"        // by host

	singleton    = "current"
	maxAddresses = 16
	maxMessage   = 600
	// tick is the interval of probes, and of the checks that depend on time.
	tick = 500 * time.Millisecond
)

func init() { state.Declare(leases, reports, settingsRecord, healthFaults, departures, hostRecords) }

// Config holds what the feature needs besides its host.
type Config struct {
	Machine *floating.Machine
	// CrashGrace is how long the cluster waits for an agent that crashed while its machine stays up.
	CrashGrace time.Duration
	// FailureTimeout is how long the cluster waits for an agent that is silent.
	FailureTimeout time.Duration
	// HookState reports whether a hook exists, and whether it has received the current nodes and addresses.
	HookState func(*state.View) (isSet, isCurrent bool)
}

type service struct {
	feature.Host
	Config
	held sync.Map // the addresses that this node announces, as keys
}

// New returns the feature. It is idle until an address or a setting exists.
func New(host feature.Host, config Config) feature.Feature {
	s := &service{Host: host, Config: config}
	return feature.Feature{
		Controllers: []control.Controller{
			control.OnNode("floating-addresses", s.runNode),
			control.OnNode("health-endpoint", s.runHealth),
			control.OnLeader("address-leases", s.runLeases),
			control.OnLeader("departures", s.runDepartures),
			control.OnLeader("dns-records", s.runDNS),
		},
		Operations: []feature.Operation{
			feature.On(api.AddressAdd, s.add),
			feature.On(api.AddressRemove, remove),
			feature.On(api.AddressMove, move),
			feature.On(api.AddressSet, s.setSettings),
		},
		Routes:    []api.Route{api.AddressShow.Handle(s.show)},
		Metrics:   s.emitMetrics,
		Notices:   notices,
		AmendNode: s.amendNode,
	}
}

// IsReady reports whether clients should be sent to a node. A paused node is ready.
func IsReady(v *state.View, id string) bool {
	_, isLeaving := departures.Get(v, id)
	return isReachable(v, id) && !isLeaving && v.Nodes.Ref(id).Value.Availability != state.Drained &&
		v.Nodes.Ref(id).Value.Stuck == "" && !routing.HasProxyFault(v, id) &&
		routes.SkippedNodes(v)[v.NodeName(id)] == ""
}

// isReachable reports whether a node is alive and may serve public routes.
func isReachable(v *state.View, id string) bool {
	e := v.Nodes.Ref(id)
	return e != nil && e.Value.Gone == nil && !e.Value.Restricted && !e.Value.Joining()
}

// Holders returns the ID of the node that has the lease of each address. It omits addresses that were never held.
func Holders(v *state.View) map[string]string {
	holders := map[string]string{}
	for addr, e := range leases.All(v) {
		if e.Value.WasHeld && v.Nodes.Ref(e.Value.Holder) != nil {
			holders[addr] = e.Value.Holder
		}
	}
	return holders
}

func settingsOf(v *state.View) state.Entry[api.AddressSettings] {
	e, ok := settingsRecord.Get(v, singleton)
	if !ok {
		e.Value = api.AddressSettings{
			DrainDelay: manifest.Duration(10 * time.Second),
			DNSTarget:  api.DNSTargetNodes, DNSTTL: manifest.Duration(time.Minute),
		}
	}
	return e
}

func (s *service) add(ctx context.Context, r feature.Request, spec api.AddressSpec) (api.Result, error) {
	v, addr := r.Leader.View(), netip.MustParseAddr(spec.Address) // validated by the API
	spec.Address = addr.String()
	old, exists := leases.Get(v, spec.Address)
	switch {
	case exists && old.Value.AddressSpec == spec:
		return api.Result{Index: v.Index, Message: "floating address " + spec.Address + " exists already"}, nil
	case exists:
		return api.Result{}, api.Conflictf("floating address %s exists with other settings; remove it first", addr)
	case len(addressNames(v)) >= maxAddresses:
		return api.Result{}, api.Conflictf("there are already %d floating addresses; remove one first", maxAddresses)
	}
	for _, e := range v.Nodes.All() {
		if own, _ := netip.ParseAddr(e.Value.Addr); own == addr {
			return api.Result{}, api.Conflictf("%s is the address of node %s; choose a free one", addr, e.Value.Name)
		}
		if block, _ := netip.ParsePrefix(e.Value.Block); block.Contains(addr) {
			return api.Result{}, api.Conflictf("%s is in %s, which node %s uses for tasks; choose another address",
				addr, block, e.Value.Name)
		}
	}
	return r.Commit(ctx, "added floating address "+spec.Address,
		leases.Put(spec.Address, old.Version, lease{AddressSpec: spec}))
}

func addressNames(v *state.View) (names []string) {
	for name := range leases.All(v) {
		names = append(names, name)
	}
	return names
}

func findLease(v *state.View, ref api.AddressRef) (state.Entry[lease], error) {
	if addr, err := netip.ParseAddr(ref.Address); err == nil {
		if e, ok := leases.Get(v, addr.String()); ok {
			return e, nil
		}
	}
	return state.Entry[lease]{}, api.NotFoundf("floating address", ref.Address, addressNames(v))
}

func remove(ctx context.Context, r feature.Request, ref api.AddressRef) (api.Result, error) {
	v := r.Leader.View()
	e, err := findLease(v, ref)
	if err != nil {
		return api.Result{}, err
	}
	settings, holders := settingsOf(v).Value, Holders(v)
	isLast := len(holders) == 1 && holders[e.Value.Address] != ""
	if isLast && len(settings.DNSZones) > 0 && settings.DNSTarget == api.DNSTargetFloating {
		return api.Result{}, api.Conflictf("the DNS records of routes lead only to %s; "+
			"run `gitopsctl address set --dns-target nodes` first", e.Value.Address)
	}
	return r.Commit(ctx, "removed floating address "+e.Value.Address, leases.Delete(e.Value.Address, e.Version))
}

func move(ctx context.Context, r feature.Request, ref api.AddressRef) (api.Result, error) {
	v := r.Leader.View()
	e, err := findLease(v, ref)
	if err != nil {
		return api.Result{}, err
	}
	id, err := api.FindNode(v, r.Node)
	if err != nil {
		return api.Result{}, err
	}
	l, name := e.Value, v.NodeName(id)
	nodes := candidatesOf(v, l.Address)
	switch {
	case l.Holder == id:
		return api.Result{Index: v.Index, Message: name + " has the lease of " + l.Address + " already"}, nil
	case l.Previous != "":
		return api.Result{}, api.Conflictf("%s is still moving to %s; try again in a few seconds",
			l.Address, v.NodeName(l.Holder))
	case nodes[id].Error != "":
		return api.Result{}, api.Conflictf("%s cannot hold %s: %s", name, l.Address, nodes[id].Error)
	case nodes[id].rank != ready:
		return api.Result{}, api.Conflictf("%s is not ready for clients; see `gitopsctl node show %[1]s`", name)
	}
	l = l.assign(id, nodes[l.Holder].rank != unusable, r.Leader.Now().Log, v.Index)
	return r.Commit(ctx, "moving "+l.Address+" to "+name, leases.Put(l.Address, e.Version, l))
}

func (s *service) setSettings(ctx context.Context, r feature.Request, u api.AddressSettingsUpdate) (api.Result, error) {
	v, next := r.Leader.View(), u.Settings
	ingress, old := routes.SettingsOf(v).Value, settingsOf(v)
	claims := routes.NewClaims(v, func(*state.Stack) *manifest.Stack { return nil })
	isNewPort := next.HealthPort != 0 && next.HealthPort != old.Value.HealthPort
	switch {
	case old.Version != u.Version:
		return api.Result{}, api.Conflictf("the address settings have changed meanwhile; try again")
	case isNewPort && slices.Contains([]uint16{ingress.HTTPPort, ingress.HTTPSPort}, next.HealthPort):
		return api.Result{}, api.Conflictf("the ingress uses port %d; choose another health port", next.HealthPort)
	case isNewPort && claims.Publisher(next.HealthPort) != "":
		return api.Result{}, api.Conflictf("stack %s publishes port %d; choose another health port",
			claims.Publisher(next.HealthPort), next.HealthPort)
	case len(next.DNSZones) > 0 && ingress.DNSProvider == "":
		return api.Result{}, api.Conflictf("DNS records need a provider; run `gitopsctl ingress set --dns-provider NAME`")
	case len(next.DNSZones) > 0 && next.DNSTarget == api.DNSTargetFloating && len(addressNames(v)) == 0:
		return api.Result{}, api.Conflictf("there is no floating address; run `gitopsctl address add` first")
	}
	return r.Commit(ctx, "the address settings are updated", settingsRecord.Put(singleton, old.Version, next))
}

func commit(ctx context.Context, s control.State, changes ...state.Change) error {
	_, err := s.Propose(ctx, state.Command{Actor: "address", Items: []state.Item{changes}})
	return err
}

// messageOf returns the text of an error, limited for the Raft log, or "" for nil.
func messageOf(err error) string {
	if err == nil {
		return ""
	}
	text := err.Error()
	return clip.Bytes(text, maxMessage)
}
