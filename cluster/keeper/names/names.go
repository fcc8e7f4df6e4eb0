// Package names serves DNS for the node's tasks, and proxies published ports on the host's IPv6 addresses.
//
// It runs in the keeper, a separate process, so both keep working while the agent is down. The two share one file, the
// [Table]. The agent replaces it atomically ([Encode], [WriteFile]), and the keeper ([Serve]) reloads it within
// milliseconds. An unreadable file is logged, and the last valid table stays in force.
//
// A query arrives at a network's gateway address, whose port 53 is redirected to [ListenPort]. The response depends on
// the client: it sees the names on its task's networks, and its own stack wins if two stacks on a shared network use
// one name. Known names, and all names below the search domain, are answered locally. Other queries go to the task's
// own resolvers, from its network namespace, or else to the host's. Queries of a task with only internal networks are
// not forwarded.
//
// The package must stay small, because the keeper should use only a few MB.
package names

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"path/filepath"

	"github.com/google/renameio/v2"
)

// format is the version of the file. A keeper that reads another version keeps its current table.
const format = 1

// ListenPort is the UDP and TCP port on which the keeper answers DNS queries at each gateway.
const ListenPort = 7453

// Table is all that the keeper has to know.
type Table struct {
	Format    int      `json:"format"`
	Domain    string   `json:"domain"`              // search domain, as svc.internal
	Resolvers []string `json:"resolvers,omitempty"` // upstream servers, host or host:port; empty = those of the host's resolv.conf
	// Redirected is set when the firewall redirects port 53 of the gateways to ListenPort. Otherwise the keeper listens
	// on both, which keeps DNS working during an upgrade from a release without the redirect.
	Redirected bool      `json:"redirected,omitzero"`
	Networks   []Network `json:"networks,omitempty"`
	Clients    []Client  `json:"clients,omitempty"`
	Ports      []Port    `json:"ports,omitempty"`
	// IPv6 has the IPv6 address that goes with an IPv4 address of a task or a virtual IP.
	IPv6 map[netip.Addr]netip.Addr `json:"ipv6,omitempty"`
}

// Network is a bridge of the node and the names on it.
type Network struct {
	ID       string       `json:"id"`
	Gateway  netip.Addr   `json:"gateway"`
	Subnet   netip.Prefix `json:"subnet"`
	Internal bool         `json:"internal,omitzero"`
	Records  []Record     `json:"records,omitempty"`
	// LAN holds the tasks of a macvlan network, whose Subnet has only the gateway.
	LAN netip.Prefix `json:"lan,omitzero"`
}

// Record is a service, or a task, on a network: all its names lead to all its addresses.
type Record struct {
	Stack string   `json:"stack"`
	Names []string `json:"names"` // relative to the search domain; the first is the one that PTR answers
	// Addrs are those of the tasks that are to be reached now. A record without any is a name that exists and has no address.
	Addrs []netip.Addr `json:"addrs"`
	// VIP, if valid, is returned instead of Addrs.
	VIP netip.Addr `json:"vip,omitzero"`
	// Members are the service's tasks on this node. A member gets its own address instead of VIP, or
	// in addition to Addrs, even before it is ready.
	Members []netip.Addr `json:"members,omitempty"`
	// Derived are generated names, such as shop-web-1. They never hide a name in any record's Names.
	Derived []string `json:"derived,omitempty"`
	// Qualified makes every name also resolve with the network as a suffix, as in web.shop_default.
	Qualified bool `json:"qualified,omitzero"`
	// NoReverse keeps the record out of reverse lookups.
	NoReverse bool `json:"noReverse,omitzero"`
	// Elsewhere marks a record of another machine, which does not exist for a client with Listed.
	Elsewhere bool `json:"elsewhere,omitzero"`
	// Ports are announced in SRV records.
	Ports []ServicePort `json:"ports,omitempty"`
}

// Client describes a task beyond the network that its query arrives on: its stack, its other networks and its own
// resolvers.
type Client struct {
	Addrs     []netip.Addr `json:"addrs"` // all of the task's addresses
	Stack     string       `json:"stack"`
	Networks  []string     `json:"networks"` // IDs; names are looked up in all of them
	Resolvers []string     `json:"resolvers,omitempty"`
	// Namespace is the path of the network namespace of the task, if queries may leave from there.
	Namespace string `json:"namespace,omitempty"`
	// Routing says whether the task may have routes and a firewall of its own.
	Routing Routing `json:"routing,omitempty"`
	// Lookups says from where the node's resolvers are queried for a task without Resolvers.
	Lookups Lookups `json:"lookups,omitempty"`
	// Domain is a further domain whose unknown names are not forwarded, such as cluster.local.
	Domain string `json:"domain,omitempty"`
	// Listed is set if the task belongs to this machine, and not to the whole cluster.
	Listed bool `json:"listed,omitzero"`
	// Aliases maps names to those that they stand for.
	Aliases map[string]string `json:"aliases,omitempty"`
}

// Routing describes who controls the routes of a task. A VPN client sends everything but its attached subnets into
// a tunnel, so it needs task addresses instead of virtual IPs.
type Routing string

// The kinds of routing.
const (
	RoutingManaged Routing = ""       // the task cannot change its routes
	RoutingOwn     Routing = "own"    // it can, so its routes are checked at each query
	RoutingTunnel  Routing = "tunnel" // it is a VPN client, even before its tunnel is up
)

// Lookups is the origin of a task's queries.
type Lookups string

// The origins.
const (
	LookupsOfNode Lookups = ""
	LookupsOwn    Lookups = "own"    // the task's namespace, for each resolver that it could reach
	LookupsRouted Lookups = "routed" // the node, until the task changes its default route
)

// Port is a published port on IPv6 addresses of the host.
type Port struct {
	Address  netip.Addr       `json:"address"` // :: = all
	Port     uint16           `json:"port"`
	Protocol string           `json:"protocol"` // tcp or udp
	Backends []netip.AddrPort `json:"backends,omitempty"`
	// IPv6 has the address at which a backend listens for IPv6 too. The proxy connects there from its client's address.
	IPv6 map[netip.Addr]netip.Addr `json:"ipv6,omitempty"`
	// Published is the port that clients use, if the firewall translates it to Port.
	Published uint16 `json:"published,omitzero"`
}

// PublishedPort returns the port that clients use.
func (p Port) PublishedPort() uint16 { return cmp.Or(p.Published, p.Port) }

// ServiceNames are the names under which tasks reach a service, in the order in which a [Record] has them: web.shop, web,
// tasks.web, tasks.web.shop, then the aliases.
func ServiceNames(stack, service string, aliases ...string) []string {
	return append([]string{service + "." + stack, service, "tasks." + service, "tasks." + service + "." + stack}, aliases...)
}

// TaskNames are those of one task of a stateful service, in the same order: web-3.web.shop, web-3.web, web-3.
func TaskNames(stack, service string, slot int) []string {
	own := fmt.Sprintf("%s-%d", service, slot)
	return []string{own + "." + service + "." + stack, own + "." + service, own}
}

// Encode gives the bytes of a table; equal tables have equal bytes.
func Encode(t Table) ([]byte, error) {
	t.Format = format
	data, err := json.Marshal(t)
	if err != nil {
		return nil, fmt.Errorf("encode the DNS table: %w", err)
	}
	return append(data, '\n'), nil
}

// Decode reads a table. It refuses what this version does not understand.
func Decode(data []byte) (Table, error) {
	var t Table
	if err := json.Unmarshal(data, &t); err != nil {
		return Table{}, fmt.Errorf("read the DNS table: %w", err)
	}
	if t.Format != format {
		return Table{}, fmt.Errorf("read the DNS table: unsupported format %d (want %d); install matching gitopsd and gitops-keeper",
			t.Format, format)
	}
	for _, n := range t.Networks {
		if !n.Gateway.IsValid() || !n.Subnet.IsValid() {
			return Table{}, fmt.Errorf("read the DNS table: network %q has no gateway or no subnet", n.ID)
		}
	}
	for _, p := range t.Ports {
		if !p.Address.Is6() || p.Port == 0 || (p.Protocol != "tcp" && p.Protocol != "udp") {
			return Table{}, fmt.Errorf("read the DNS table: port %s %d/%s is not a valid IPv6 TCP or UDP port",
				p.Address, p.Port, p.Protocol)
		}
	}
	return t, nil
}

// WriteFile replaces the file atomically, so a reader sees the old or the new table.
func WriteFile(path string, data []byte) error {
	if err := renameio.WriteFile(path, data, 0o600, renameio.WithTempDir(filepath.Dir(path))); err != nil {
		return fmt.Errorf("write the DNS table: %w", err)
	}
	return nil
}
