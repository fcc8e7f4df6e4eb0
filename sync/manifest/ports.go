package manifest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
)

// Port publishes a container's port on the node.
type Port struct {
	HostIP    string `json:"hostIP,omitempty"`   // empty = all addresses
	Published uint16 `json:"published,omitzero"` // 0 = allocated once, then kept
	Target    uint16 `json:"target"`
	Protocol  string `json:"protocol,omitempty"` // "" = tcp, udp, sctp
	Mode      string `json:"mode,omitempty"`     // "" = ingress, host
}

// Proto returns the protocol, which defaults to tcp.
func (p Port) Proto() string {
	if p.Protocol == "" {
		return "tcp"
	}
	return p.Protocol
}

// Ports are the published ports of a service, sorted by [ComparePorts]. In JSON, a long range is one element with a
// "count", because a media server publishes 10,000 ports and an entry of the Raft log holds 256 KiB.
type Ports []Port

// minCompactRange is the shortest range that is encoded as one element. Shorter ranges have an element for each port.
const minCompactRange = 32

type portRange struct {
	Port
	Count int `json:"count,omitzero"` // consecutive ports, on both sides; 0 = one
}

// ComparePorts orders ports by number, target, protocol and address.
func ComparePorts(a, b Port) int {
	return cmp.Or(cmp.Compare(a.Published, b.Published), cmp.Compare(a.Target, b.Target),
		cmp.Compare(a.Proto(), b.Proto()), cmp.Compare(a.HostIP, b.HostIP))
}

// MarshalJSON encodes each long range as one element. Unsorted ports are encoded one by one, to preserve their order.
func (p Ports) MarshalJSON() ([]byte, error) {
	if len(p) < minCompactRange || !slices.IsSortedFunc(p, ComparePorts) {
		return json.Marshal([]Port(p))
	}
	left := make(map[Port]int, len(p)) // how many of each remain to be encoded
	for _, port := range p {
		left[port]++
	}
	var out []portRange
	for _, first := range p {
		if left[first] == 0 {
			continue
		}
		n := 1
		for first.Published > 0 && int(first.Published)+n <= 65535 && int(first.Target)+n <= 65535 &&
			left[first.offset(n)] > 0 {
			n++
		}
		r := portRange{Port: first, Count: n}
		if n < minCompactRange {
			r.Count, n = 0, 1
		}
		for i := range n {
			left[first.offset(i)]--
		}
		out = append(out, r)
	}
	return json.Marshal(out)
}

// offset returns the nth port of a range that starts with p.
func (p Port) offset(n int) Port {
	p.Published += uint16(n)
	p.Target += uint16(n)
	return p
}

// UnmarshalJSON decodes both forms.
func (p *Ports) UnmarshalJSON(data []byte) error {
	var list []portRange
	if err := json.Unmarshal(data, &list); err != nil {
		return err
	}
	*p = nil
	if list != nil {
		*p = make(Ports, 0, len(list))
	}
	long := false
	for _, r := range list {
		if r.Count < 0 || int(r.Published)+r.Count > 1<<16 || int(r.Target)+r.Count > 1<<16 {
			return fmt.Errorf("ports: a range of %d ports from %d to %d exceeds 65535", r.Count, r.Published, r.Target)
		}
		for i := range max(r.Count, 1) {
			*p = append(*p, r.offset(i))
		}
		long = long || r.Count > 0
	}
	if long {
		slices.SortStableFunc(*p, ComparePorts)
	}
	return nil
}
