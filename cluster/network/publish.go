package network

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
)

// Protocol of a published port.
type Protocol string

// The protocols that can be published. SCTP has no proxy for IPv6.
const (
	TCP  Protocol = "tcp"
	UDP  Protocol = "udp"
	SCTP Protocol = "sctp"
)

func (p Protocol) number() byte {
	switch p {
	case TCP:
		return 6
	case UDP:
		return 17
	case SCTP:
		return 132
	}
	return 0
}

// Port is a port of the host that leads to a service.
type Port struct {
	// HostIP restricts the port to one address of the host: 127.0.0.1 is reachable from the host only. The zero Addr and 0.0.0.0 mean
	// all addresses, IPv6 too; :: means all IPv6 addresses.
	HostIP   netip.Addr
	HostPort uint16
	Protocol Protocol
	Target   uint16 // the tasks' port
}

func (p Port) String() string {
	host := ""
	if p.HostIP.IsValid() && !p.HostIP.IsUnspecified() {
		host = p.HostIP.String() + " "
	}
	return fmt.Sprintf("%s%d/%s", host, p.HostPort, p.Protocol)
}

// Service is a set of published ports with their backends. New connections are balanced round-robin. Without a backend,
// they are refused at once.
type Service struct {
	Key      string // as shop/web; for error messages
	Ports    []Port
	Backends []netip.Addr // tasks that may take new connections, on a network that is not internal
	// Remote marks a service without a task on this node. Its ports hold no socket, and it yields them to programs on the
	// host even after they were published; this is checked once after each [Manager.Prepare].
	Remote bool
}

// SetPublished replaces all published ports in one transaction, and sends only the difference. After it returns, no new
// connection reaches a removed backend. Established TCP connections continue, and [Manager.Established] counts them.
// UDP flows to a removed backend are balanced again.
//
// A port that two services claim goes to the first, and an invalid port is skipped. The error reports both, after the
// rest is applied. The same services give the same error, so the caller may compare errors.
func (m *Manager) SetPublished(ctx context.Context, services []Service) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	accepted, problems := admit(services)
	m.dropUnroutable(accepted)
	held, err := m.skipHeldPorts(ctx, accepted)
	if err != nil {
		return errors.Join(err, problems)
	}
	if len(held) > 0 {
		problems = errors.Join(problems, &HeldError{held})
	}
	before, first := m.services, !m.servicesSet
	m.services, m.servicesSet = accepted, true
	if err := m.apply(); err != nil {
		m.services, m.servicesSet = before, !first
		return errors.Join(err, problems)
	}
	m.applyProxyPorts(false)
	if err := m.deleteStaleFlows(before, accepted); err != nil {
		return errors.Join(err, problems)
	}
	return errors.Join(m.writeNames(), problems)
}

// admit returns a copy of the services with sorted backends, and without invalid or conflicting ports.
func admit(services []Service) ([]Service, error) {
	var out []Service
	var problems []error
	owner := map[Port]string{}
	for _, s := range services {
		ok := Service{Key: s.Key, Remote: s.Remote, Backends: slices.Compact(slices.SortedFunc(slices.Values(s.Backends), netip.Addr.Compare))}
		for _, b := range ok.Backends {
			if !b.Is4() {
				problems = append(problems, fmt.Errorf("publish %s: backend %s is not an IPv4 address", s.Key, b))
			}
		}
		ok.Backends = slices.DeleteFunc(ok.Backends, func(a netip.Addr) bool { return !a.Is4() })
		for _, p := range s.Ports {
			if p.Protocol.number() == 0 || p.HostPort == 0 || p.Target == 0 {
				problems = append(problems, fmt.Errorf("publish %s: invalid port %s to %d: use ports 1 to 65535 and tcp, udp or sctp",
					s.Key, p, p.Target))
				continue
			}
			slot := p
			slot.Target = 0
			if p.HostIP.IsValid() && p.HostIP.IsUnspecified() && p.HostIP.Is4() {
				slot.HostIP = netip.Addr{}
			}
			if other, taken := owner[slot]; taken {
				if other != s.Key || !slices.Contains(ok.Ports, p) {
					problems = append(problems, fmt.Errorf("publish %s: port %s is already published by %s", s.Key, p, other))
				}
				continue
			}
			owner[slot] = s.Key
			p.HostIP = slot.HostIP
			ok.Ports = append(ok.Ports, p)
		}
		out = append(out, ok)
	}
	return out, errors.Join(problems...)
}

// HeldError lists the ports that were not published because programs on the host use them. All other ports were
// published.
type HeldError struct{ Ports []PortTaken }

func (e *HeldError) Error() string {
	var out []string
	for _, p := range e.Ports {
		out = append(out, p.Describe())
	}
	return strings.Join(out, "; ")
}

// skipHeldPorts removes the ports that programs on the host use. Publishing such a port would divert the program's
// traffic, and for SSH would lock the operator out. Ports that are already in the table stay, even after an agent
// restart or if a program has bound them since, because clients rely on them.
func (m *Manager) skipHeldPorts(ctx context.Context, services []Service) ([]PortTaken, error) {
	if m.have == nil {
		have, err := m.readTable()
		if err != nil {
			return nil, err
		}
		m.have = have
	}
	published := map[string]bool{}
	for _, set := range []string{portSet, hostPortSet} {
		for element := range m.have.sets[set] {
			key, _, _ := strings.Cut(element, "=")
			published[key] = true
		}
	}
	recheck := map[string]bool{}
	for _, s := range services {
		recheck[s.Key] = s.Remote && m.recheckRemote
	}
	m.recheckRemote = false
	var fresh []Port
	for _, e := range entries(services) {
		if key, _, _ := e.key(); recheck[e.service] || !published[hex.EncodeToString(key)] {
			fresh = append(fresh, e.Port)
		}
	}
	var gateways []netip.Addr
	for _, b := range m.networks {
		gateways = append(gateways, b.Gateway)
	}
	held := PortsTaken(ctx, fresh, gateways)
	if len(held) == 0 {
		return nil, nil
	}
	for i := range services {
		services[i].Ports = slices.DeleteFunc(slices.Clone(services[i].Ports), func(p Port) bool {
			return slices.ContainsFunc(held, func(h PortTaken) bool { return h.Port == p })
		})
	}
	return held, nil
}

// entry is one key of the port maps with where it leads.
type entry struct {
	Port
	service  string
	backends []netip.Addr
}

// entries lists what nftables serves: ports of IPv4 addresses.
func entries(services []Service) []entry {
	var out []entry
	for _, s := range services {
		for _, p := range s.Ports {
			if !p.HostIP.IsValid() || p.HostIP.Is4() {
				out = append(out, entry{p, s.Key, s.Backends})
			}
		}
	}
	return out
}

// chain returns the name of a port's nftables chain. All ports of a service and protocol share one chain. A range of
// ten thousand ports therefore costs only map elements, and a change of backends rewrites one rule.
func (e entry) chain() string {
	kind := string(e.Protocol)
	if e.HostIP.IsValid() {
		kind = "address-" + kind
	}
	return portChain + "-" + kind + "-" + e.service
}

// proxied lists what the keeper's proxy serves: ports of the host's IPv6 addresses.
func proxied(services []Service) []names.Port {
	var out []names.Port
	for _, s := range services {
		for _, p := range s.Ports {
			if p.Protocol == SCTP || (p.HostIP.IsValid() && p.HostIP.Is4()) {
				continue
			}
			np := names.Port{Address: netip.IPv6Unspecified(), Port: p.HostPort, Protocol: string(p.Protocol)}
			if p.HostIP.IsValid() {
				np.Address = p.HostIP
			}
			for _, b := range s.Backends {
				np.Backends = append(np.Backends, netip.AddrPortFrom(b, p.Target))
			}
			out = append(out, np)
		}
	}
	return out
}

// PortTaken is a port that a program on the host uses. Publishing it would divert that program's traffic.
type PortTaken struct {
	Port
	Reason string
}

// Describe says why the port cannot be published, and what to do.
func (p PortTaken) Describe() string {
	if strings.HasSuffix(p.Reason, syscall.EADDRNOTAVAIL.Error()) {
		return fmt.Sprintf("port %s is on an address that this node does not have; add the address or publish on another one", p.Port)
	}
	return fmt.Sprintf("port %s is in use by another program on this node (%s); stop that program or publish a different port",
		p.Port, p.Reason)
}

// probing serializes port probes. Two concurrent probes would mistake each other for a program that holds the port.
var probing sync.Mutex

// PortsTaken returns the ports that programs on the host use, which it detects by binding each briefly. Pass only ports
// that are not published yet. gateways are the gateway addresses of the task networks. They are not probed, because
// their port 53 belongs to the keeper's DNS and is never published. The same holds for loopback addresses other than
// 127.0.0.1.
func PortsTaken(ctx context.Context, ports []Port, gateways []netip.Addr) []PortTaken {
	probing.Lock()
	defer probing.Unlock()
	var out []PortTaken
	for _, p := range ports {
		at := []netip.Addr{p.HostIP}
		if !p.HostIP.IsValid() || p.HostIP == netip.IPv4Unspecified() {
			if tryBind(ctx, p, netip.IPv4Unspecified()) == nil {
				continue
			}
			var err error
			if at, err = publishedAt(gateways); err != nil {
				out = append(out, PortTaken{p, err.Error()})
			}
		}
		for _, addr := range at {
			if err := tryBind(ctx, p, addr); err != nil {
				out = append(out, PortTaken{p, err.Error()})
				break
			}
		}
	}
	return out
}

// publishedAt lists the host's IPv4 addresses that serve a port published on all addresses.
func publishedAt(gateways []netip.Addr) ([]netip.Addr, error) {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("list the host's addresses: %w", err)
	}
	out := []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1})}
	for _, a := range all {
		n, ok := a.(*net.IPNet)
		if !ok {
			continue
		}
		if addr, ok := netip.AddrFromSlice(n.IP.To4()); ok && !addr.IsLoopback() && !slices.Contains(gateways, addr) {
			out = append(out, addr)
		}
	}
	return out, nil
}

func tryBind(ctx context.Context, p Port, addr netip.Addr) error {
	at := netip.AddrPortFrom(addr, p.HostPort).String()
	family := "4"
	if addr.Is6() {
		family = "6"
	}
	var lc net.ListenConfig
	var held io.Closer
	var err error
	switch p.Protocol {
	case TCP:
		held, err = lc.Listen(ctx, "tcp"+family, at)
	case UDP:
		held, err = lc.ListenPacket(ctx, "udp"+family, at)
	default:
		return nil
	}
	if errors.Is(err, syscall.EADDRINUSE) && addr.Is4() && !hasListener(p) {
		return nil
	}
	if err != nil {
		return err
	}
	return held.Close()
}

// hasListener reports whether a program listens on a port, at any address. Outgoing connections also occupy ports, but
// do not conflict with inbound traffic. If the socket table cannot be read, it assumes a listener.
func hasListener(p Port) bool {
	// As in proc_net(5): the second field is the socket's address and port, the third the other side's, the fourth its state, where 0A is LISTEN.
	for _, table := range []string{string(p.Protocol), string(p.Protocol) + "6"} {
		sockets, err := os.ReadFile("/proc/thread-self/net/" + table)
		if err != nil {
			return !errors.Is(err, fs.ErrNotExist) // a kernel without IPv6 lacks tcp6 and udp6
		}
		for line := range strings.Lines(string(sockets)) {
			f := strings.Fields(line)
			if len(f) < 4 || !strings.HasSuffix(f[1], fmt.Sprintf(":%04X", p.HostPort)) {
				continue
			}
			if p.Protocol == TCP && f[3] == "0A" || p.Protocol == UDP && strings.HasSuffix(f[2], ":0000") {
				return true
			}
		}
	}
	return false
}
