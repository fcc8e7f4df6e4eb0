package manifest

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Allow is the network policy of a service (x-gitops: allow). A nil direction is unrestricted.
type Allow struct {
	Ingress *AllowList `json:"ingress,omitempty"`
	Egress  *AllowList `json:"egress,omitempty"`
}

// AllowList denies every connection that none of its rules matches.
type AllowList struct {
	Rules []AllowRule `json:"rules,omitempty"`
}

// AllowRule matches connections by peer and destination port. Without Service and CIDR it matches
// every peer, and without Ports every protocol.
type AllowRule struct {
	// Service is NAME in the same stack, or STACK/NAME. A NAME of * selects the whole stack.
	Service string      `json:"service,omitempty"`
	CIDR    string      `json:"cidr,omitempty"`
	Ports   []PortRange `json:"ports,omitempty"`
}

// Selector returns Service as STACK/NAME for a rule of the given stack, or "" if it is not set.
func (r AllowRule) Selector(stack string) string {
	if r.Service == "" || strings.Contains(r.Service, "/") {
		return r.Service
	}
	return stack + "/" + r.Service
}

// String returns the rule in the syntax of a Compose file.
func (r AllowRule) String() string {
	var keys, ports []string
	if r.Service != "" {
		keys = append(keys, "service: "+r.Service)
	}
	if r.CIDR != "" {
		keys = append(keys, "cidr: "+r.CIDR)
	}
	for _, p := range r.Ports {
		ports = append(ports, p.String())
	}
	if len(ports) > 0 {
		keys = append(keys, "ports: ["+strings.Join(ports, ", ")+"]")
	}
	return "{" + strings.Join(keys, ", ") + "}"
}

// PortRange is an inclusive range of ports.
type PortRange struct {
	First    uint16 `json:"first"`
	Last     uint16 `json:"last"`
	Protocol string `json:"protocol"` // tcp, udp or sctp
}

// ParsePortRange parses PORT[-PORT][/PROTOCOL]. The default protocol is tcp.
func ParsePortRange(text string) (PortRange, error) {
	numbers, protocol, _ := strings.Cut(text, "/")
	protocol = cmp.Or(strings.ToLower(protocol), "tcp")
	from, to, isRange := strings.Cut(numbers, "-")
	if !isRange {
		to = from
	}
	first, errFirst := strconv.ParseUint(from, 10, 16)
	last, errLast := strconv.ParseUint(to, 10, 16)
	isOrdered := 0 < first && first <= last
	if cmp.Or(errFirst, errLast) != nil || !isOrdered || !slices.Contains([]string{"tcp", "udp", "sctp"}, protocol) {
		return PortRange{}, fmt.Errorf("invalid port %.40q; use a value such as 5432, 53/udp or 8000-8100", text)
	}
	return PortRange{uint16(first), uint16(last), protocol}, nil
}

// Contains reports whether the range includes a port.
func (p PortRange) Contains(protocol string, port uint16) bool {
	return p.Protocol == protocol && p.First <= port && port <= p.Last
}

// String returns the form that [ParsePortRange] reads.
func (p PortRange) String() string {
	if p.First == p.Last {
		return fmt.Sprintf("%d/%s", p.First, p.Protocol)
	}
	return fmt.Sprintf("%d-%d/%s", p.First, p.Last, p.Protocol)
}

// MaxSRVPorts limits both the named and the published ports in a service's SRV records.
const MaxSRVPorts = 32
