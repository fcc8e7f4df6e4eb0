package manifest

import "slices"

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
