package network

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
)

// Config configures a node's networking. Two agents on one kernel need different names and directories.
type Config struct {
	// Name begins the names of links and is the name of the nftables table: 1 to 6 lower-case letters and digits, a letter first.
	Name string
	// RunDir holds the pinned network namespaces and the names file. It should not outlive a boot (/run/gitopsd).
	RunDir string
	// StateDir stores the original sysctl values, for Teardown.
	StateDir string
	// MTU of the links, in bytes. 0 uses the lowest MTU of the default route and the routes to peers, at most 1500,
	// minus the overlay's overhead.
	MTU     int
	Overlay Overlay // "" = WireGuard
	Port    uint16  // UDP port of the overlay, on all nodes the same; 0 = DefaultPort
	// Forwarding is empty for the node's default.
	Forwarding Forwarding
	// Temporary marks a short test, which must not reload the host's firewall.
	Temporary bool
}

var nameRE = regexp.MustCompile(`^[a-z][a-z0-9]{0,5}$`)

func (c Config) check() error {
	if !nameRE.MatchString(c.Name) {
		return fmt.Errorf("invalid instance name %q: use 1 to 6 lower-case letters and digits, starting with a letter",
			c.Name)
	}
	if !filepath.IsAbs(c.RunDir) || !filepath.IsAbs(c.StateDir) {
		return fmt.Errorf("network directories %q and %q must be absolute", c.RunDir, c.StateDir)
	}
	if c.MTU != 0 && (c.MTU < minMTU || c.MTU > 65535) {
		return fmt.Errorf("invalid MTU %d: set --mtu between 576 and 65535", c.MTU)
	}
	if _, ok := overhead[c.Overlay]; !ok {
		return fmt.Errorf("unknown overlay %q: use %s, %s or %s", c.Overlay, WireGuard, VXLAN, Routes)
	}
	return c.Forwarding.Validate()
}

// Network is a bridge that tasks are attached to.
type Network struct {
	ID       string // without spaces, as shop_default
	Subnet   netip.Prefix
	Gateway  netip.Addr // in Subnet; on the bridge. The keeper's DNS answers there
	Internal bool       // no outbound traffic and no published ports
}

// Manager creates and removes the node's networking. Its methods are safe for concurrent use, but Attach and Detach
// must not overlap for one task. It starts goroutines only to finish deletions; see [Manager.Sync].
type Manager struct {
	cfg Config
	log *slog.Logger
	// wiring bounds the namespaces that are being wired at once: each takes a thread, and the kernel does most of it one at a time.
	wiring chan struct{}

	mu           sync.Mutex
	networks     map[string]bridge   // by network ID
	services     []Service           // last accepted by SetPublished
	servicesSet  bool                // SetPublished was called since New
	have         *contents           // what the nft table holds, nil = not known
	generation   uint32              // of nftables, when the table was last reread
	names        Names               // last passed to SetNames
	namesSet     bool                // SetNames was called since New
	written      []byte              // what the names file holds
	veths        map[string][]string // by task: names of host links, for a Detach without a dump
	peers        []Peer              // last accepted by SetPeers
	peersSet     bool                // SetPeers was called since New
	peersApplied bool                // the overlay, routes and rules match peers

	balancing        Balancing   // last passed to SetBalancing
	balancingSet     atomic.Bool // SetBalancing was called since New
	balancingApplied bool        // its last call succeeded
	bridgeNetfilter  bool        // br_netfilter is loaded
	loadModule       sync.Once
	recheckRemote    bool               // the next SetPublished looks for host programs on remote services' ports
	paths            map[string]pathMTU // by node

	rooms map[string]*waitingRoom // by task; only SetWait uses it

	policy policyState
	ipv6   ipv6State

	proxyPorts proxyPorts

	recordForwarding  sync.Once
	defaultForwarding Forwarding     // set by recordForwarding
	uplinks           []netlink.Link // between which nothing is routed
	zoneTried         time.Time      // when firewalld was last configured
	zoneErr           error          // why that failed

	deleting  sync.WaitGroup
	detaching sync.Map // by task, a channel that is closed once the links of its last Detach are gone
	failMu    sync.Mutex
	failed    error // of deletions in the background
}

// bridge is a network with its link.
type bridge struct {
	Network
	link  string
	index int
}

// New creates a Manager without changing the host. log receives failures of background deletions; nil discards them.
func New(cfg Config, log *slog.Logger) (*Manager, error) {
	cfg.Overlay, cfg.Port = cmp.Or(cfg.Overlay, WireGuard), cmp.Or(cfg.Port, DefaultPort)
	if err := cfg.check(); err != nil {
		return nil, err
	}
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	return &Manager{cfg: cfg, log: log, wiring: make(chan struct{}, max(2, min(2*runtime.GOMAXPROCS(0), 8))), networks: map[string]bridge{}, veths: map[string][]string{},
		rooms: map[string]*waitingRoom{}}, nil
}

// Prepare creates the directories, enables IPv4 forwarding and saves its previous value for Teardown, and adopts the
// networks of an earlier run. It corrects drift in the nftables table and the overlay, and adds accept rules to the
// host's other firewalls. The result describes what it changed there or could not change. Prepare is idempotent; call
// it at startup and at each full pass.
func (m *Manager) Prepare(ctx context.Context) (Neighbours, error) {
	for _, dir := range []string{m.cfg.RunDir, m.pins()} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return Neighbours{}, fmt.Errorf("create the network run directory: %w", err)
		}
	}
	mode := m.forwarding()
	if err := m.enableForwarding(); err != nil {
		return Neighbours{}, err
	}
	m.loadModule.Do(func() { m.loadBridgeNetfilter(ctx) })
	m.mu.Lock()
	defer m.mu.Unlock()
	m.bridgeNetfilter, m.recheckRemote = HasBridgeNetfilter(), true
	links, err := dumpAll(netlink.LinkList)
	if err != nil {
		return Neighbours{}, fmt.Errorf("list the host's links: %w", err)
	}
	if err := m.adopt(links); err != nil {
		return Neighbours{}, err
	}
	if mode == ForwardingStrict {
		m.uplinks = m.findUplinks(links)
	}
	if err := m.rereadTable(); err != nil {
		return Neighbours{}, err
	}
	wasRedirected := m.have.redirectsDNS()
	if err := m.apply(); err != nil {
		return Neighbours{}, err
	}
	if !wasRedirected {
		m.deleteDirectDNSFlows()
	}
	m.applyProxyPorts(true)
	m.checkIPv6()
	near, err := m.EnsureForwarding(ctx)
	if len(m.policy.Guarded) > 0 {
		guardErr := m.applyGuard()
		err = errors.Join(err, guardErr)
	}
	if m.peersSet {
		overlayErr := m.applyOverlay(false)
		m.peersApplied = m.peersApplied && overlayErr == nil
		err = errors.Join(err, overlayErr)
	}
	return near, err
}

// maxDumps bounds the attempts at a consistent netlink dump.
const maxDumps = 20

// dumpAll repeats a netlink dump while concurrent changes interrupt it. An incomplete dump would make existing objects
// look deleted.
func dumpAll[T any](list func() ([]T, error)) ([]T, error) {
	for n := 1; ; n++ {
		all, err := list()
		if n == maxDumps || !errors.Is(err, netlink.ErrDumpInterrupted) {
			return all, err
		}
	}
}

// adopt records the networks and endpoints that exist in the kernel. Networks that are already known keep their
// configuration.
func (m *Manager) adopt(links []netlink.Link) error {
	addrsOnce := sync.OnceValues(listAddrs) // usually no bridge is new
	seen := map[string]bool{}
	for _, l := range links {
		a := l.Attrs()
		if id, ok := m.bridgeOf(l); ok {
			seen[id] = true
			if _, ok := m.networks[id]; ok {
				continue
			}
			addrs, err := addrsOnce()
			if err != nil {
				return err
			}
			gw := addrs[a.Index]
			if !gw.IsValid() {
				continue // partly created; EnsureNetwork completes it
			}
			if err := filterBridge(a.Index); err != nil { // older versions did not set it
				return fmt.Errorf("adopt network %s: %w", id, err)
			}
			m.networks[id] = bridge{
				Network: Network{ID: id, Subnet: gw.Masked(), Gateway: gw.Addr(), Internal: m.internal(a.Name)},
				link:    a.Name, index: a.Index,
			}
		} else if ep, ok := m.parseVeth(l); ok && !slices.Contains(m.veths[ep.task], a.Name) {
			m.veths[ep.task] = append(m.veths[ep.task], a.Name)
		}
	}
	for id := range m.networks {
		if !seen[id] {
			delete(m.networks, id)
		}
	}
	return nil
}

// EnsureNetwork creates a network's bridge, or corrects drift in an existing one. It rejects a subnet that overlaps an
// address of another host link. To change the subnet or Internal, remove the network first.
func (m *Manager) EnsureNetwork(ctx context.Context, n Network) error {
	if err := n.check(); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if b, ok := m.networks[n.ID]; ok {
		if b.Network != n {
			return fmt.Errorf("network %s exists with subnet %s, gateway %s, internal %t: "+
				"remove it before creating it with subnet %s, gateway %s, internal %t",
				n.ID, b.Subnet, b.Gateway, b.Internal, n.Subnet, n.Gateway, n.Internal)
		}
		if l, err := netlink.LinkByIndex(b.index); err == nil && l.Attrs().Name == b.link {
			return m.setBridge(l, n)
		}
		delete(m.networks, n.ID) // the link was deleted externally
	}
	links, err := dumpAll(netlink.LinkList)
	if err != nil {
		return fmt.Errorf("create network %s: list the host's links: %w", n.ID, err)
	}
	if err := m.checkOverlap(n, links); err != nil {
		return err
	}
	name, exists := m.bridgeName(n, links)
	if !exists {
		br := &netlink.Bridge{LinkAttrs: netlink.NewLinkAttrs()}
		br.Name, br.MTU = name, m.mtu()
		// A bridge without its own MAC address takes that of a port. It would change as ports come and go, and
		// invalidate the tasks' ARP entries for the gateway.
		br.HardwareAddr = hardwareAddr(n.Gateway)
		if err := netlink.LinkAdd(br); err != nil {
			return fmt.Errorf("create network %s: add bridge %s: %w", n.ID, name, err)
		}
	}
	l, err := netlink.LinkByName(name)
	if err != nil {
		return fmt.Errorf("create network %s: find bridge %s: %w", n.ID, name, err)
	}
	if err := m.setBridge(l, n); err != nil {
		return err
	}
	for _, port := range links { // reattach the ports if the bridge was deleted externally
		if v, ok := m.parseVeth(port); ok && v.Network == n.ID {
			if err := joinBridge(port, l.Attrs().Index); err != nil {
				return fmt.Errorf("create network %s: %w", n.ID, err)
			}
		}
	}
	m.networks[n.ID] = bridge{Network: n, link: name, index: l.Attrs().Index}
	if err := m.apply(); err != nil {
		delete(m.networks, n.ID)
		return err
	}
	return m.writeNames()
}

// setBridge gives a bridge its alias, address and sysctls and brings it up.
func (m *Manager) setBridge(l netlink.Link, n Network) error {
	name := l.Attrs().Name
	if alias := m.cfg.Name + " network " + n.ID; l.Attrs().Alias != alias { // the kernel ignores an alias at link creation
		if err := netlink.LinkSetAlias(l, alias); err != nil {
			return fmt.Errorf("create network %s: set the alias of %s: %w", n.ID, name, err)
		}
	}
	// Without the rules of applyIPv6, a link-local address would let tasks reach the host's own services.
	if err := disableUnusedIPv6(l); err != nil {
		return fmt.Errorf("create network %s: %w", n.ID, err)
	}
	// Traffic to 127.0.0.1:port is DNATed to a task, and without route_localnet the kernel drops it as martian. The
	// rules drop packets to 127.0.0.0/8 that arrive from a bridge. The setting disappears with the bridge.
	if err := writeSysctl("net.ipv4.conf."+name+".route_localnet", "1"); err != nil {
		return fmt.Errorf("create network %s: %w", n.ID, err)
	}
	if err := filterBridge(l.Attrs().Index); err != nil {
		return fmt.Errorf("create network %s: %w", n.ID, err)
	}
	want := netip.PrefixFrom(n.Gateway, n.Subnet.Bits())
	addrs, err := dumpAll(func() ([]netlink.Addr, error) { return netlink.AddrList(l, netlink.FAMILY_V4) })
	if err != nil {
		return fmt.Errorf("create network %s: list addresses of %s: %w", n.ID, name, err)
	}
	found := false
	for _, a := range addrs {
		found = found || prefixOf(a.IPNet) == want
	}
	if !found {
		if err := netlink.AddrAdd(l, &netlink.Addr{IPNet: ipNet(want)}); err != nil {
			return fmt.Errorf("create network %s: add address %s to %s: %w", n.ID, want, name, err)
		}
	}
	if l.Attrs().Flags&net.FlagUp == 0 {
		if err := netlink.LinkSetUp(l); err != nil {
			return fmt.Errorf("create network %s: bring up %s: %w", n.ID, name, err)
		}
	}
	return nil
}

func (n Network) check() error {
	if n.ID == "" || len(n.ID) > 160 || strings.ContainsAny(n.ID, " \t\n") {
		return fmt.Errorf("network %q: the name must have 1 to 160 characters and no spaces", n.ID)
	}
	if !n.Subnet.IsValid() || !n.Subnet.Addr().Is4() || n.Subnet.Bits() > 30 || n.Subnet.Masked() != n.Subnet {
		return fmt.Errorf("network %s: subnet %s must be an IPv4 network of at most 30 bits", n.ID, n.Subnet)
	}
	if !n.Subnet.Contains(n.Gateway) || n.Gateway == n.Subnet.Addr() || n.Gateway == lastAddr(n.Subnet) {
		return fmt.Errorf("network %s: gateway %s is not a host address in %s", n.ID, n.Gateway, n.Subnet)
	}
	return nil
}

// checkOverlap rejects a subnet that the host already uses on another link, because the routes would conflict.
func (m *Manager) checkOverlap(n Network, links []netlink.Link) error {
	for _, b := range m.networks {
		if b.ID != n.ID && b.Subnet.Overlaps(n.Subnet) {
			return fmt.Errorf("network %s: subnet %s overlaps %s of network %s; give one of them another subnet", n.ID, n.Subnet, b.Subnet, b.ID)
		}
	}
	byIndex := map[int]string{}
	for _, l := range links {
		if id, ok := m.bridgeOf(l); !ok || id != n.ID {
			byIndex[l.Attrs().Index] = l.Attrs().Name
		}
	}
	addrs, err := dumpAll(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_V4) })
	if err != nil {
		return fmt.Errorf("create network %s: list the host's addresses: %w", n.ID, err)
	}
	for _, a := range addrs {
		p := prefixOf(a.IPNet)
		if name, ok := byIndex[a.LinkIndex]; ok && p.Masked().Overlaps(n.Subnet) {
			return fmt.Errorf("network %s: subnet %s overlaps %s of the host's %s; change the subnet under ipam.config",
				n.ID, n.Subnet, p, name)
		}
	}
	return nil
}

// RemoveNetwork removes a network's bridge and rules. A missing network is not an error, but one with endpoints is.
func (m *Manager) RemoveNetwork(ctx context.Context, id string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	links, err := dumpAll(netlink.LinkList)
	if err != nil {
		return fmt.Errorf("remove network %s: list the host's links: %w", id, err)
	}
	for _, l := range links {
		got, ok := m.bridgeOf(l)
		if !ok || got != id {
			continue
		}
		for _, port := range links {
			if ep, ok := m.parseVeth(port); ok && port.Attrs().MasterIndex == l.Attrs().Index && m.pinned(ep.task) {
				return fmt.Errorf("remove network %s: task %s is still attached", id, ep.task)
			}
		}
		if err := netlink.LinkDel(l); err != nil && !gone(err) {
			return fmt.Errorf("remove network %s: delete bridge %s: %w", id, l.Attrs().Name, err)
		}
	}
	delete(m.networks, id)
	if err := m.apply(); err != nil {
		return err
	}
	return m.writeNames()
}

// State is the current networking of this instance, as read from the kernel.
type State struct {
	Networks  []Network  // sorted by ID
	Endpoints []Attached // sorted by task
	Strangers []Stranger // foreign ports on our bridges
	Peers     bool       // an overlay link or routes to other nodes exist
}

// Attached is an endpoint that exists.
type Attached struct {
	Task       string
	Namespace  string // path of the pinned network namespace; empty: there are links but no namespace
	Interfaces []Interface
}

// Stranger is a foreign link on one of our bridges. It counts as drift.
type Stranger struct {
	Network string
	Link    string
}

// List reads the current state, for adoption after an agent restart and for drift detection.
func (m *Manager) List(ctx context.Context) (State, error) {
	links, err := dumpAll(netlink.LinkList)
	if err != nil {
		return State{}, fmt.Errorf("list the host's links: %w", err)
	}
	addrs, err := listAddrs()
	if err != nil {
		return State{}, err
	}
	var st State
	bridges := map[int]string{}
	for _, l := range links {
		id, ok := m.bridgeOf(l)
		if !ok {
			continue
		}
		bridges[l.Attrs().Index] = id
		n := Network{ID: id, Internal: m.internal(l.Attrs().Name)}
		if gw := addrs[l.Attrs().Index]; gw.IsValid() {
			n.Subnet, n.Gateway = gw.Masked(), gw.Addr()
		}
		st.Networks = append(st.Networks, n)
	}
	routes, err := m.routes(&netlink.Handle{}, 0)
	if err != nil {
		return State{}, err
	}
	st.Peers = len(routes) > 0 || slices.ContainsFunc(links, func(l netlink.Link) bool { return l.Attrs().Name == m.overlayLink() })
	tasks := map[string]*Attached{}
	pinned, err := m.listPins()
	if err != nil {
		return State{}, err
	}
	for _, task := range pinned {
		tasks[task] = &Attached{Task: task, Namespace: m.pin(task)}
	}
	for _, l := range links {
		if ep, ok := m.parseVeth(l); ok {
			if tasks[ep.task] == nil {
				tasks[ep.task] = &Attached{Task: ep.task}
			}
			tasks[ep.task].Interfaces = append(tasks[ep.task].Interfaces, ep.Interface)
		} else if id, ok := bridges[l.Attrs().MasterIndex]; ok {
			st.Strangers = append(st.Strangers, Stranger{Network: id, Link: l.Attrs().Name})
		}
	}
	for _, a := range tasks {
		slices.SortFunc(a.Interfaces, func(x, y Interface) int { return strings.Compare(x.Name, y.Name) })
		st.Endpoints = append(st.Endpoints, *a)
	}
	slices.SortFunc(st.Networks, func(x, y Network) int { return strings.Compare(x.ID, y.ID) })
	slices.SortFunc(st.Endpoints, func(x, y Attached) int { return strings.Compare(x.Task, y.Task) })
	slices.SortFunc(st.Strangers, func(x, y Stranger) int { return strings.Compare(x.Link, y.Link) })
	return st, nil
}

// Names is the DNS configuration for the keeper, in addition to what follows from the networks and published ports.
type Names struct {
	Domain    string                    // search domain, as svc.internal
	Resolvers []string                  // the upstream servers, host or host:port; empty = those of the host's resolv.conf
	Records   map[string][]names.Record // by network ID
	Clients   []names.Client            // tasks that are on several networks or have own resolvers
	LANs      map[string]LAN            // of the macvlan networks, by ID
	// Tasks has the task of each client whose network namespace DNS may enter, by the client's first address.
	Tasks map[netip.Addr]string
}

// NamesFile is where the names file is; the keeper watches it.
func (m *Manager) NamesFile() string { return filepath.Join(m.cfg.RunDir, "names.json") }

// SetNames replaces the DNS records. The names file is written only if it changes.
func (m *Manager) SetNames(ctx context.Context, n Names) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.names, m.namesSet = n, true
	return m.writeNames()
}

// writeNames writes the networks, DNS records and published ports to the names file. It leaves an existing file alone
// until both SetNames and SetPublished have been called, so the keeper keeps its records while the agent starts.
func (m *Manager) writeNames() error {
	if !m.namesSet || !m.servicesSet {
		return nil
	}
	t := names.Table{Domain: m.names.Domain, Resolvers: m.names.Resolvers, Clients: m.dnsClients(), Redirected: true}
	for _, id := range sortedKeys(m.networks) {
		b, lan := m.networks[id], m.names.LANs[id]
		t.Networks = append(t.Networks, names.Network{
			ID: id, Gateway: b.Gateway, Subnet: b.Subnet, LAN: lan.Subnet, Records: m.names.Records[id],
			Internal: b.Internal && !lan.Router.IsValid(),
		})
	}
	t.IPv6 = m.ipv6.answers()
	t.Ports = m.proxyPorts.relocate(m.ipv6.addListeners(m.policy.limitProxy(proxied(m.services))))
	data, err := names.Encode(t)
	if err != nil {
		return fmt.Errorf("write the DNS table: %w", err)
	}
	if slices.Equal(data, m.written) {
		return nil
	}
	if err := names.WriteFile(m.NamesFile(), data); err != nil {
		return err
	}
	m.written = data
	return nil
}

// Bridges are named <Name>-b, x or i for internal, and 6 characters of the ID's hash; host ends of veths <Name>-v and 7.

func (m *Manager) bridgePrefix() string   { return m.cfg.Name + "-b" }
func (m *Manager) internalPrefix() string { return m.cfg.Name + "-bi" }
func (m *Manager) internal(link string) bool {
	return strings.HasPrefix(link, m.internalPrefix())
}

// bridgeName returns the name of the network's existing bridge, or else a free name. Names are hashes of the ID,
// rehashed on a collision. A bridge without an alias is left from an interrupted creation, and is reused.
func (m *Manager) bridgeName(n Network, links []netlink.Link) (name string, exists bool) {
	taken := map[string]netlink.Link{}
	for _, l := range links {
		if id, ok := m.bridgeOf(l); ok && id == n.ID && m.internal(l.Attrs().Name) == n.Internal {
			return l.Attrs().Name, true
		}
		taken[l.Attrs().Name] = l
	}
	kind := "x"
	if n.Internal {
		kind = "i"
	}
	for seed := n.ID; ; seed += "#" {
		name = m.bridgePrefix() + kind + shortHash(seed, 6)
		if l := taken[name]; l == nil || (l.Type() == "bridge" && l.Attrs().Alias == "") {
			return name, l != nil
		}
	}
}

// bridgeOf reports whether a link is one of our bridges, and returns its network ID.
func (m *Manager) bridgeOf(l netlink.Link) (id string, ok bool) {
	if l.Type() != "bridge" || !strings.HasPrefix(l.Attrs().Name, m.bridgePrefix()) {
		return "", false
	}
	return strings.CutPrefix(l.Attrs().Alias, m.cfg.Name+" network ")
}

// mtu returns the MTU for tasks. It leaves room for the overlay's overhead even without peers, because links keep the
// MTU that they were created with.
func (m *Manager) mtu() int {
	if m.cfg.MTU != 0 {
		return m.cfg.MTU
	}
	mtu := 1500
	through := func(routes []netlink.Route, err error) {
		if err != nil {
			return
		}
		for _, r := range routes {
			if l, err := netlink.LinkByIndex(r.LinkIndex); err == nil && l.Attrs().MTU >= minMTU {
				mtu = min(mtu, l.Attrs().MTU)
			}
		}
	}
	through(dumpAll(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Dst: nil}, netlink.RT_FILTER_DST)
	}))
	for _, p := range m.peers {
		through(netlink.RouteGet(p.Addr.AsSlice()))
	}
	return max(minMTU, mtu-overhead[m.cfg.Overlay])
}

// Sync waits for the background deletions of Detach, and returns their errors since the last call.
func (m *Manager) Sync(ctx context.Context) error {
	done := make(chan struct{})
	go func() { m.deleting.Wait(); close(done) }()
	select {
	case <-done:
	case <-ctx.Done():
		return fmt.Errorf("wait for links to be deleted: %w", ctx.Err())
	}
	m.failMu.Lock()
	defer m.failMu.Unlock()
	err := m.failed
	m.failed = nil
	return err
}

func shortHash(s string, n int) string {
	sum := sha256.Sum256([]byte(s))
	return strings.ToLower(base32.StdEncoding.EncodeToString(sum[:]))[:n]
}

// gone reports whether err means that the object does not exist.
func gone(err error) bool {
	var notFound netlink.LinkNotFoundError
	return errors.Is(err, os.ErrNotExist) || errors.As(err, &notFound) || isNoDevice(err)
}
