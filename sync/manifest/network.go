package manifest

import (
	"slices"
	"strconv"
)

// Network is a network that tasks of the stack can join.
type Network struct {
	Name     string            `json:"name"` // real name
	Key      string            `json:"key"`  // name in the file
	External bool              `json:"external,omitzero"`
	Internal bool              `json:"internal,omitzero"`
	Subnet   string            `json:"subnet,omitempty"` // ipam: CIDR
	Gateway  string            `json:"gateway,omitempty"`
	Macvlan  *Macvlan          `json:"macvlan,omitempty"` // nil for a bridge
	IPv6     bool              `json:"ipv6,omitzero"`     // format 6
	Subnet6  string            `json:"subnet6,omitempty"` // with IPv6; empty = a unique local prefix
	Labels   map[string]string `json:"labels,omitempty"`

	Pool *AddressPool `json:"pool,omitempty" since:"7"` // of a bridge; nil for the whole subnet
	// Overlay is set by driver: overlay, and never on an external network, which follows its declaration. See [CanSee].
	Overlay bool `json:"overlay,omitzero" since:"11"`
}

// AddressPool limits the addresses that are allocated from a subnet.
type AddressPool struct {
	Range    string   `json:"range,omitempty"`    // ip_range: CIDR
	Reserved []string `json:"reserved,omitempty"` // aux_addresses, sorted
}

// Equal reports whether two pools are equal. Either may be nil.
func (p *AddressPool) Equal(o *AddressPool) bool {
	return p == o || p != nil && o != nil && p.Range == o.Range && slices.Equal(p.Reserved, o.Reserved)
}

// Attachment puts a service on a network.
type Attachment struct {
	Network string   `json:"network"` // real name: stack_name, or that of an external network
	Aliases []string `json:"aliases,omitempty"`
	IPv4    string   `json:"ipv4,omitempty"` // a fixed address; one replica only
	MAC     string   `json:"mac,omitempty"`

	// Format 6.
	IPv6      string   `json:"ipv6,omitempty"`      // a fixed address; one replica only
	Interface string   `json:"interface,omitempty"` // empty = eth0, eth1 and so on, by position
	LinkLocal []string `json:"linkLocal,omitempty"` // additional addresses

	// OmitsName is set by use_service_name_alias: false. See [Service.HasNameOn].
	OmitsName bool `json:"omitsName,omitzero" since:"16"`
}

// HasNameOn reports whether the service is on a network, and its plain name resolves there.
func (s *Service) HasNameOn(network string) bool {
	at := slices.IndexFunc(s.Networks, func(a Attachment) bool { return a.Network == network })
	if at < 0 || !s.Networks[at].OmitsName {
		return at >= 0
	}
	namesContainer := func(c Container) bool { return c.ContainerName == s.Name }
	isAlias := slices.Contains(s.Networks[at].Aliases, s.Name)
	return isAlias || s.Hostname == s.Name || slices.ContainsFunc(s.Containers, namesContainer)
}

// AddressedNetworks returns the networks on which each task of the service gets an address.
func (s *Service) AddressedNetworks() []Attachment {
	switch {
	case s.NetworkMode == "":
		return s.Networks
	case s.DNS.Network != "":
		return []Attachment{{Network: s.DNS.Network}}
	}
	return nil
}

// DNS is the resolver configuration of a task.
type DNS struct {
	Servers []string `json:"servers,omitempty"`
	Search  []string `json:"search,omitempty"`
	Options []string `json:"options,omitempty"`

	// Domain, such as cluster.local, holds the names of [Frontend]s. With it, Search replaces the default search list,
	// and unknown names below it are not forwarded. Format 6, like Aliases.
	Domain string `json:"domain,omitempty"`
	// Aliases maps fully qualified names to the names that they stand for, as CNAME records do.
	Aliases map[string]string `json:"aliases,omitempty"`
	// Network is the network whose names and virtual IPs a task on the host's network uses. The task's address there is
	// on no interface. It is only the source of connections to other nodes.
	Network string `json:"network,omitempty" since:"16"`
}

// RuleEncryptedNetwork is the rule of the notice for a network that asks for encryption.
const RuleEncryptedNetwork = "network-encrypted"

// InterfaceName returns the name that the interface on the service's i-th network has in its tasks.
func (s *Service) InterfaceName(i int) string {
	if name := s.Networks[i].Interface; name != "" {
		return name
	}
	position := 0 // among the interfaces without a name
	for _, at := range s.Networks[:i] {
		if at.Interface == "" {
			position++
		}
	}
	for n := 0; ; n++ {
		name := "eth" + strconv.Itoa(n)
		if slices.ContainsFunc(s.Networks, func(at Attachment) bool { return at.Interface == name }) {
			continue
		}
		if position--; position < 0 {
			return name
		}
	}
}

// Macvlan puts the tasks of a network directly on a LAN, each with its own MAC address.
type Macvlan struct {
	Parent   string   `json:"parent"`             // the host's interface, on every node that runs a task
	Mode     string   `json:"mode,omitempty"`     // empty (bridge), private, vepa or passthru
	Range    string   `json:"range,omitempty"`    // CIDR to allocate from; empty for the whole subnet
	Reserved []string `json:"reserved,omitempty"` // addresses that are never allocated, sorted
}

// Equal reports whether two settings are equal. Either may be nil.
func (m *Macvlan) Equal(o *Macvlan) bool {
	if m == nil || o == nil {
		return m == o
	}
	sameLink := m.Parent == o.Parent && m.Mode == o.Mode
	return sameLink && m.Range == o.Range && slices.Equal(m.Reserved, o.Reserved)
}
