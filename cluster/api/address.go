package api

import (
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The operations and routes of floating addresses, DNS records and the hook.
var (
	AddressAdd    = newAction("address.add", RoleAdmin, clusterScope, validateAddress)
	AddressRemove = newAction[AddressRef]("address.remove", RoleAdmin, clusterScope, nil)
	AddressMove   = newAction("address.move", RoleAdmin, clusterScope,
		checkFields[AddressRef](requireNode))
	AddressSet  = newAction("address.set", RoleAdmin, clusterScope, validateAddressSettings)
	AddressShow = newEndpoint[struct{}, AddressStatus]("GET /v1/addresses", RoleViewer, clusterScope,
		"Show the floating addresses, the DNS records of routes and their settings")

	HookSet    = newAction("hook.set", RoleAdmin, clusterScope, validateHook)
	HookRemove = newAction[struct{}]("hook.remove", RoleAdmin, clusterScope, nil)
	HookShow   = newEndpoint[struct{}, HookInfo]("GET /v1/hook", RoleAdmin, clusterScope,
		"Show the hook and its latest message")

	MetricAddressHeld = newGauge("gitopsd_floating_address_held",
		"1 if this node holds the floating address, otherwise 0.", "address")
)

// AddressSpec defines a floating address.
type AddressSpec struct {
	Address string `json:"address"`
	// Interface is the network interface on each node. By default it is the one whose subnet has the address.
	Interface string `json:"interface,omitempty"`
	// Routed means that a provider routes the address to its node. It is not announced by ARP or NDP.
	Routed bool `json:"routed,omitzero"`
}

// AddressRef selects a floating address.
type AddressRef struct {
	Address string `json:"address"`
}

// The states of a floating address.
const (
	AddressPending = "pending" // no node has confirmed that it holds the address
	AddressMoving  = "moving"  // the previous node still finishes its connections
	AddressHeld    = "held"
	AddressUnknown = "unknown" // its node is unreachable, or the cluster has no leader
)

// AddressInfo is a floating address with its status.
type AddressInfo struct {
	AddressSpec
	Node     string         `json:"node,omitempty"` // name of the node that has the lease
	State    string         `json:"state"`
	Problems []state.Reason `json:"problems,omitempty"`
}

// The targets of the DNS records of routes.
const (
	DNSTargetNodes    = "nodes"
	DNSTargetFloating = "floating"
	DNSTargetNone     = "none" // deletes the records that gitopsd created
)

// AddressSettings configure how clients find the ready nodes.
type AddressSettings struct {
	// HealthPort is the port of the health endpoint on every node. Zero disables it.
	HealthPort uint16 `json:"healthPort,omitzero"`
	// DrainDelay is how long a node is withdrawn from clients before its tasks begin to move.
	DrainDelay manifest.Duration `json:"drainDelay"`
	// DNSZones are the zones in which the hosts of routes get A and AAAA records.
	DNSZones  []string          `json:"dnsZones,omitempty"`
	DNSTarget string            `json:"dnsTarget"`
	DNSTTL    manifest.Duration `json:"dnsTTL"`
}

// AddressSettingsUpdate replaces a version of the settings.
type AddressSettingsUpdate struct {
	Settings AddressSettings `json:"settings"`
	Version  uint64          `json:"version"`
}

// DNSRecordInfo is the status of the records of one host.
type DNSRecordInfo struct {
	Host      string       `json:"host"`
	Addresses []string     `json:"addresses,omitempty"` // that gitopsd has published
	Problem   state.Reason `json:"problem,omitzero"`
}

// AddressStatus is the response of [AddressShow].
type AddressStatus struct {
	Addresses []AddressInfo   `json:"addresses"`
	Records   []DNSRecordInfo `json:"records"`
	Settings  AddressSettings `json:"settings"`
	Version   uint64          `json:"version"` // of the settings
	// Leaving lists the IDs of the nodes that are being withdrawn from clients before their drain.
	Leaving []string `json:"leaving,omitempty"`
}

// HookSettings is the part of the hook that is not secret.
type HookSettings struct {
	// Command selects the program that each server names with --hook-command, instead of a webhook.
	Command bool `json:"command,omitzero"`
	// MinNodes and MaxNodes bound the requested size of the cluster. Without MaxNodes, no size is requested.
	MinNodes int `json:"minNodes,omitzero"`
	MaxNodes int `json:"maxNodes,omitzero"`
	// GrowAfter is how long a task must fit nowhere, and IdleAfter how long a node must be idle.
	GrowAfter manifest.Duration `json:"growAfter"`
	IdleAfter manifest.Duration `json:"idleAfter"`
}

// HookSpec defines the hook.
type HookSpec struct {
	HookSettings
	URL    Word   `json:"url,omitempty"`
	Secret Word   `json:"secret,omitempty"` // signing key
	CA     string `json:"ca,omitempty"`     // PEM certificates that replace the system's
}

// HookInfo is the hook with its delivery status.
type HookInfo struct {
	HookSettings
	Host      string      `json:"host,omitempty"` // of the webhook
	Message   HookMessage `json:"message,omitzero"`
	Delivered bool        `json:"delivered"`
	LastSent  time.Time   `json:"lastSent,omitzero"`
	Error     string      `json:"error,omitempty"` // of the last attempt
}

// HookMessage is what the hook receives. It describes the whole desired state, so it is safe to apply twice.
type HookMessage struct {
	// Sequence grows with each change, and stays the same when a message is retried.
	Sequence   uint64        `json:"sequence"`
	Cluster    string        `json:"cluster"` // ID
	Addresses  []HookAddress `json:"addresses"`
	ReadyNodes []HookNode    `json:"readyNodes"`
	Capacity   *HookCapacity `json:"capacity,omitempty"`
}

// HookNode identifies a node.
type HookNode struct {
	ID      string            `json:"id"`
	Name    string            `json:"name"`
	Address string            `json:"address,omitempty"`
	Labels  map[string]string `json:"labels,omitempty"`
}

// HookAddress is a floating address with the node that holds it.
type HookAddress struct {
	Address string   `json:"address"`
	Node    HookNode `json:"node"`
}

// HookCapacity asks for machines, or offers them for removal.
type HookCapacity struct {
	Nodes int `json:"nodes"` // that are reachable and not drained
	// WantedNodes is never below Nodes. A cluster shrinks only by the nodes in Removable.
	WantedNodes int            `json:"wantedNodes"`
	Unplaced    []HookUnplaced `json:"unplaced,omitempty"`
	Removable   []HookNode     `json:"removable,omitempty"`
}

// HookUnplaced is a service with a task that fits on no node.
type HookUnplaced struct {
	Service string `json:"service"` // STACK/SERVICE
	Reason  string `json:"reason"`
}

const (
	maxDNSZones      = 20
	maxDrainDelay    = manifest.Duration(10 * time.Minute)
	maxDrainDeadline = manifest.Duration(24 * time.Hour)
	maxHookNodes     = 1000
	minHookKey       = 16
	oneSecond        = manifest.Duration(time.Second)
	oneDay           = manifest.Duration(24 * time.Hour)
)

var interfaceName = regexp.MustCompile(`^[a-zA-Z0-9_.-]{1,15}$`)

func validateAddress(_ Operation, s AddressSpec) error {
	addr, err := netip.ParseAddr(s.Address)
	switch {
	case err != nil || addr.Zone() != "" || addr.Is4In6():
		return Invalidf("%q is not an IP address; use one such as 192.0.2.10 or 2001:db8::10, without a prefix length",
			clip.Marked(s.Address, 100))
	case !addr.IsGlobalUnicast():
		return Invalidf("%s is a loopback, link-local, multicast or reserved address; use a free address of your network",
			addr)
	case s.Interface != "" && !interfaceName.MatchString(s.Interface):
		return Invalidf("invalid interface name %q: use up to 15 letters, digits, ., - and _", clip.Marked(s.Interface, 100))
	case s.Interface != "" && s.Routed:
		return Invalidf("a routed address is accepted on every interface; leave out --interface")
	}
	return nil
}

func validateAddressSettings(_ Operation, update AddressSettingsUpdate) error {
	s := update.Settings
	for _, zone := range s.DNSZones {
		if !manifest.IsRouteHost(zone) || zone[0] == '*' {
			return Invalidf("%q is not a lowercase DNS zone; use a name such as example.org", clip.Marked(zone, 100))
		}
	}
	switch {
	case len(s.DNSZones) > maxDNSZones:
		return Invalidf("more than %d DNS zones; list fewer", maxDNSZones)
	case !slices.Contains([]string{DNSTargetNodes, DNSTargetFloating, DNSTargetNone}, s.DNSTarget):
		return Invalidf("unknown DNS target %q; use nodes, floating or none", clip.Marked(s.DNSTarget, 100))
	case s.DNSTTL < oneSecond || s.DNSTTL > oneDay:
		return Invalidf("the DNS TTL must be from 1s to 24h")
	case s.DrainDelay < 0 || s.DrainDelay > maxDrainDelay:
		return Invalidf("the drain delay must be from 0s to 10m")
	}
	return nil
}

func validateHook(op Operation, s HookSpec) error {
	u, err := url.Parse(string(s.URL))
	switch {
	case len(op.Payload.RawMessage) > maxNotifySpec:
		return Invalidf("the definition of the hook exceeds %d bytes", maxNotifySpec)
	case s.MinNodes < 0 || s.MaxNodes < s.MinNodes || s.MaxNodes > maxHookNodes:
		return Invalidf("--max-nodes must be from --min-nodes to %d, and neither may be negative", maxHookNodes)
	case min(s.GrowAfter, s.IdleAfter) < oneSecond || max(s.GrowAfter, s.IdleAfter) > oneDay:
		return Invalidf("--grow-after and --idle-after must be from 1s to 24h")
	case s.Command && (s.URL != "" || s.Secret != "" || s.CA != ""):
		return Invalidf("the hook is either a command or a webhook; with --command, pass no URL, key or CA")
	case s.Command:
		return nil
	case err != nil || u.Hostname() == "" || (u.Scheme != "https" && u.Scheme != "http"):
		return Invalidf("the hook's URL must start with https:// or http:// and name a host")
	case len(s.Secret) < minHookKey:
		return Invalidf("a webhook needs a signing key of at least %d bytes; pass it with --secret-file", minHookKey)
	case s.CA != "" && !outbound.HasCertificate(s.CA):
		return Invalidf("the CA file contains no PEM certificate")
	}
	return nil
}

func validateDrainDeadline(op Operation) error {
	if op.Deadline < 0 || op.Deadline > maxDrainDeadline {
		return Invalidf("the deadline of a drain must be positive and at most 24h")
	}
	return nil
}
