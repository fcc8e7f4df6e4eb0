// Package reach makes the tasks of a node reachable, and lets them reach others. From the replicated state it derives
// peers, virtual IPs, published ports, network policy and DNS records, and passes their changes to the network.
package reach

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Config configures a [Manager].
type Config struct {
	Node    string
	Cluster string // ID
	Domain  string // search domain of tasks
	Network Network
	// Hostname returns the host name that a task's own node gives it.
	Hostname func(*state.View, endpoints.Task) string
	Relist   time.Duration // interval of the worker's full check
	Logger   *slog.Logger
}

// Network is what a [Manager] configures. It may also be a [Balancer] and a [Firewall].
type Network interface {
	SetPeers(ctx context.Context, peers []network.Peer) error
	SetPublished(ctx context.Context, services []network.Service) error
	SetNames(ctx context.Context, n network.Names) error
}

// Pass is what the worker knows in one pass. The manager changes none of it.
type Pass struct {
	View     *state.View
	Assigned []converge.Assignment
	Networks map[string]network.Network // on this node, by ID
	Reports  map[string]state.Report    // by task; newer than those of the view
	// IPv6Ports has, by task, the open ports on which it also listens over IPv6, as in [state.Sockets].
	IPv6Ports map[string][]string
	// RenewedPorts has, by task, the TCP ports whose clients wait while one of its containers is replaced.
	RenewedPorts map[string][]uint16
	IsBehind     bool // the view may be from before the replica caught up
}

// Result is what the worker must record after a pass.
type Result struct {
	Events      []state.Event
	Unpublished map[string]string // by service: why one of its host ports leads somewhere else
	HostNames   map[string]string // by task on the host's network: its lines of /etc/hosts
	Wake        time.Time         // when the next pass is due, or zero
}

// Manager remembers what it has last passed to the network. Its methods belong to the worker's loop, unless they say
// otherwise.
type Manager struct {
	cfg    Config
	pass   Pass
	events []state.Event // of this pass

	peers       []network.Peer
	published   []network.Service
	publishedAt time.Time
	takenPorts  []network.PortTaken // published ports that other programs hold
	takenErr    string              // describes those that deserve a warning
	names       network.Names
	balancing   *network.Balancing
	policy      *network.Policy
	ipv6        *network.IPv6
	// The last error of each part, so that it is logged once.
	peersErr, publishErr, balancingErr, policyErr, ipv6Err string

	waits       map[string]*wait // by task
	exposures   exposures
	avoid       []string // node IDs
	unreachable atomic.Pointer[[]string]

	routed       routes.Index
	proxy        Proxy
	proxyApplied chan struct{} // closed after the next update
}

// New returns a manager that has applied nothing.
func New(cfg Config) *Manager { return &Manager{cfg: cfg} }

// Adopt makes the next update replace what an earlier agent left.
func (m *Manager) Adopt(left network.State) {
	m.published = []network.Service{} // not nil, so that an empty list is applied too
	if left.Peers {
		m.peers = []network.Peer{} // nodes that were removed meanwhile must go, even if none is left
	}
}

// Errors returns why the last update failed to set the firewall rules, and which ports other programs hold.
func (m *Manager) Errors() (rules, heldPorts string) {
	rules = cmp.Or(m.policyErr, m.balancingErr, m.peersErr)
	if len(m.takenPorts) > 0 {
		return rules, m.takenErr
	}
	return cmp.Or(rules, m.publishErr), ""
}

// Update updates peers, virtual IPs, published ports and DNS. It runs before the actions of the same pass, so a task
// gets no new connection from this node once it is told to stop.
func (m *Manager) Update(ctx context.Context, pass Pass) Result {
	m.pass = pass
	m.events = nil
	defer func() { m.pass = Pass{} }()
	view, assigned := pass.View, pass.Assigned
	peers := m.peersOf(view)
	services := endpoints.Services(view,
		endpoints.Observer{Node: m.cfg.Node, Reports: m.pass.Reports, Avoid: m.avoid})
	visible := m.visibilityIn(view)
	records, vips := m.discovery(view, services, peers, visible)
	ports := endpoints.Publish(view, services, m.cfg.Node)
	published, exposed := publications(view, ports)
	routed, routedRemote := m.routedServices(view)
	scraped, scrapedRemote := scrapedServices(view, services, m.cfg.Node)
	exposed = m.exposures.update(slices.Concat(exposed, routed, scraped), assigned, time.Now())
	m.redirectToProxy(services, vips, visible)
	m.addMeshHosts(view, slices.Concat(routedRemote, scrapedRemote, published), peers)
	self, _ := view.Nodes.Get(m.cfg.Node)
	block, _ := netip.ParsePrefix(self.Value.Block) // invalid until the node has registered

	wake := m.applyWaits(ctx, services, time.Now()) // first: a refusal needs the conntrack entry of its backend
	m.applyPolicy(ctx, view, services, peers, visible)
	ipv6 := m.planIPv6(view, services, peers, vips, visible)
	m.applyPeers(ctx, peers)
	m.applyIPv6(ctx, ipv6)
	m.applyBalancing(ctx, network.Balancing{
		Block: block, VirtualIPs: vips, Exposed: exposed, ProxyPort: m.proxy.Port,
		Lost: lostAddresses(view, peers), PublicMesh: publicMeshOf(view, block), HostClients: m.hostClients(services),
	})
	m.acknowledgeProxy()
	m.applyPublished(ctx, append(published, m.dynamicPublications(assigned)...))
	m.applyNames(ctx, network.Names{
		Domain: m.cfg.Domain, Records: records, Clients: append(dnsClients(assigned), m.hostDNSClients()...), LANs: m.localLANs(view),
		Tasks: dnsNamespaces(assigned),
	})
	return Result{
		Events: m.events, Unpublished: m.findUnpublished(ports), HostNames: m.hostNames(services, self.Value.Addr), Wake: wake,
	}
}

func (m *Manager) applyPeers(ctx context.Context, peers []network.Peer) {
	if m.peersErr != "" || !reflect.DeepEqual(peers, m.peers) {
		m.peers = peers
		m.warnOnChange(&m.peersErr, "overlay", m.cfg.Network.SetPeers(ctx, peers))
	}
}

func (m *Manager) applyBalancing(ctx context.Context, b network.Balancing) {
	balancer, ok := m.cfg.Network.(Balancer)
	if ok && (m.balancingErr != "" || !reflect.DeepEqual(&b, m.balancing)) {
		m.balancing = &b
		m.warnOnChange(&m.balancingErr, "virtual IPs", balancer.SetBalancing(ctx, b))
	}
}

func (m *Manager) applyPublished(ctx context.Context, services []network.Service) {
	// A program on the host may have taken a port that this node only forwards.
	recheck := time.Since(m.publishedAt) > m.cfg.Relist/2 &&
		slices.ContainsFunc(services, func(s network.Service) bool { return s.Remote })
	if m.publishErr == "" && !recheck && reflect.DeepEqual(services, m.published) {
		return
	}
	err, held := m.cfg.Network.SetPublished(ctx, services), new(network.HeldError)
	errors.As(err, &held)
	m.published, m.takenPorts, m.publishedAt = services, held.Ports, time.Now()
	m.warnOnChange(&m.publishErr, "published ports", err)
	m.takenErr = m.publishErr
	if len(held.Ports) > 0 && m.pass.View.RelianceOnEveryNode() == "" {
		m.takenErr = describeLocalPorts(services, held.Ports)
	}
}

func (m *Manager) applyNames(ctx context.Context, n network.Names) {
	if reflect.DeepEqual(n, m.names) {
		return
	}
	if err := m.cfg.Network.SetNames(ctx, n); err != nil {
		m.cfg.Logger.Error("failed to update DNS records", "err", err)
		return
	}
	m.names = n
}

// warnOnChange logs an error unless it repeats *last, and stores its text there.
func (m *Manager) warnOnChange(last *string, component string, err error) {
	if err == nil {
		*last = ""
	} else if err.Error() != *last {
		*last = err.Error()
		m.cfg.Logger.Warn("network update failed; retrying", "component", component, "err", err)
	}
}
