package manifest

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Placement selects the nodes that may run a service's tasks, and how tasks are spread over them. The syntax and
// semantics are Swarm's.
type Placement struct {
	Constraints []string `json:"constraints,omitempty"` // all must hold; see [ParseConstraint]
	Spread      []string `json:"spread,omitempty"`      // preferences, in order; see [ParseSpread]
	MaxPerNode  int      `json:"maxPerNode,omitzero"`   // desired tasks of the service on one node; 0 = no limit
	// The following fields are x-gitops extensions.

	// Pack fills one node after another instead of spreading tasks. The tasks of one service are still spread.
	Pack bool `json:"pack,omitzero"`
	// Priority orders services when capacity is short. The default is 0, and higher goes first.
	Priority int `json:"priority,omitzero"`
	// Preempt lets a task that fits nowhere stop the tasks of services with a lower priority.
	Preempt bool `json:"preempt,omitzero"`
	// Rebalance lets running tasks move when they are spread unevenly, such as after a node joined.
	Rebalance bool `json:"rebalance,omitzero"`
	// Affinity lists, sorted, the services of the stack that must each have a task on a task's node. Format 6.
	Affinity []string `json:"affinity,omitempty"`
	// AntiAffinity lists, sorted, the services of the stack that may have no task there. Format 6.
	AntiAffinity []string `json:"antiAffinity,omitempty"`
}

// MaxPriority limits the absolute value of a priority.
const MaxPriority = 1000

// Quota limits the totals over a stack's tasks; 0 means no limit. A task counts only toward the resources that it
// reserves.
type Quota struct {
	Tasks  int   `json:"tasks,omitzero"`
	CPU    CPU   `json:"cpu,omitzero"` // reservations, like Memory
	Memory Bytes `json:"memory,omitzero"`
}

// Facts are the node attributes that constraints and preferences refer to.
type Facts struct {
	ID           string
	Hostname     string
	Addr         string // IP address; empty = unknown, which is in no network
	Worker       bool   // otherwise a server, which Swarm calls a manager
	Platform     string // os/arch[/variant]
	Labels       map[string]string
	EngineLabels map[string]string
	OutsidePool  bool // it runs only the services that select it; see [Service.Allows]
}

type attribute int

const (
	nodeID attribute = iota
	nodeHostname
	nodeIP
	nodeRole
	nodeOS
	nodeArch
	nodeLabel
	engineLabel
)

// attributes lists the keys of constraints, except for labels, whose keys start with one of labelPrefixes.
var attributes = []struct {
	name string
	attr attribute
}{
	{"node.id", nodeID}, {"node.hostname", nodeHostname}, {"node.ip", nodeIP}, {"node.role", nodeRole},
	{"node.platform.os", nodeOS}, {"node.platform.arch", nodeArch},
}

var labelPrefixes = []struct {
	name string
	attr attribute
}{{"node.labels.", nodeLabel}, {"engine.labels.", engineLabel}}

// Constraint is one condition on a node: an attribute, == or !=, and a value.
type Constraint struct {
	text    string
	attr    attribute
	label   string // of nodeLabel and engineLabel
	negated bool   // !=
	value   string
	isList  bool         // value has alternatives, separated by |
	prefix  netip.Prefix // of nodeIP
}

// ParseConstraint parses KEY==VALUE or KEY!=VALUE as Swarm does, ignoring spaces around both. Keys are
// case-insensitive, but label names are not. Unknown keys and roles and invalid addresses are errors that include the
// fix, whereas Swarm would never find a node for them. Since log format 6, KEY in A|B accepts any of several values.
func ParseConstraint(text string) (Constraint, error) {
	if key, list, isList := strings.Cut(text, " in "); isList && !strings.Contains(text, "=") {
		c, err := ParseConstraint(key + "==" + list)
		c.text, c.isList = text, true
		return c, err
	}
	key, value, found := strings.Cut(text, "==")
	differ := false
	if !found {
		if key, value, found = strings.Cut(text, "!="); !found {
			return Constraint{}, fmt.Errorf("invalid constraint %q; use ATTRIBUTE==VALUE or ATTRIBUTE!=VALUE", text)
		}
		differ = true
	}
	key, value = strings.TrimSpace(key), strings.TrimSpace(value)
	c := Constraint{text: key + "==" + value, negated: differ, value: value}
	if differ {
		c.text = key + "!=" + value
	}
	var err error
	if c.attr, c.label, err = parseKey(key); err != nil {
		return Constraint{}, fmt.Errorf("%q: %w", text, err)
	}
	switch {
	case value == "":
		return Constraint{},
			fmt.Errorf("constraint %q has no value; add one, or give its variable a default: ${NAME:-value}", text)
	case strings.ContainsFunc(value, func(r rune) bool { return !isValueRune(r) }):
		return Constraint{}, fmt.Errorf(
			`%q: the value %q can't be one; write letters, digits, spaces and :-_.*()?+[]\^$|/`, text, value)
	}
	switch c.attr {
	case nodeIP:
		if c.prefix, err = parseNetwork(value); err != nil {
			return Constraint{}, fmt.Errorf("%q: %q is neither an IP address nor a network; "+
				"use node.ip==192.0.2.7 or node.ip==192.0.2.0/24", text, value)
		}
	case nodeRole:
		if !strings.EqualFold(value, roleServer) && !strings.EqualFold(value, roleWorker) {
			return Constraint{}, fmt.Errorf("%q: unknown role %q; use manager (a server) or worker", text, value)
		}
	case nodeArch:
		c.value = normalizeArch(value)
	}
	return c, nil
}

// ParseConstraints parses all constraints of a service.
func ParseConstraints(texts []string) ([]Constraint, error) {
	var out []Constraint
	for _, t := range texts {
		c, err := ParseConstraint(t)
		if err != nil {
			return nil, err
		}
		out = append(out, c)
	}
	return out, nil
}

// The roles as constraints name them.
const (
	roleServer = "manager"
	roleWorker = "worker"
)

func parseKey(key string) (attribute, string, error) {
	for _, a := range attributes {
		if strings.EqualFold(key, a.name) {
			return a.attr, "", nil
		}
	}
	if attr, label, ok := parseLabel(key); ok {
		return attr, label, nil
	}
	return 0, "", fmt.Errorf("unknown node attribute %q; use node.id, node.hostname, node.ip, node.role, "+
		"node.platform.os, node.platform.arch, node.labels.NAME or engine.labels.NAME", key)
}

// parseLabel parses the key of a label. The text after the prefix is the label's name, with its case preserved.
func parseLabel(key string) (attribute, string, bool) {
	for _, p := range labelPrefixes {
		if len(key) > len(p.name) && strings.EqualFold(key[:len(p.name)], p.name) &&
			!strings.ContainsFunc(key, func(r rune) bool { return !isKeyRune(r) }) {
			return p.attr, key[len(p.name):], true
		}
	}
	return 0, "", false
}

func isAlphanumeric(r rune) bool {
	return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
}

// isKeyRune reports whether Swarm accepts a character in the key of a constraint.
func isKeyRune(r rune) bool { return isAlphanumeric(r) || strings.ContainsRune("-_.", r) }

// isValueRune reports whether Swarm accepts a character in the value of a constraint.
func isValueRune(r rune) bool {
	return isAlphanumeric(r) || strings.ContainsRune(":-_ \t\n\f\r.*()?+[]\\^$|/", r)
}

// parseNetwork parses an address or a network. An IPv4-mapped IPv6 form equals its IPv4 form.
func parseNetwork(text string) (netip.Prefix, error) {
	if a, err := netip.ParseAddr(text); err == nil {
		a = a.Unmap()
		return netip.PrefixFrom(a, a.BitLen()), nil
	}
	p, err := netip.ParsePrefix(text)
	if err != nil {
		return p, err
	}
	if p.Addr().Is4In6() && p.Bits() >= 96 {
		p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
	}
	return p.Masked(), nil
}

// normalizeArch converts the kernel's name of an architecture to Go's.
func normalizeArch(arch string) string {
	switch strings.ToLower(arch) {
	case "x86_64", "x86-64":
		return "amd64"
	case "aarch64":
		return "arm64"
	}
	return arch
}

// String returns the constraint as written, without spaces.
func (c Constraint) String() string { return c.text }

// Hostname returns the one host name that the constraint requires, or "".
func (c Constraint) Hostname() string {
	if c.attr != nodeHostname || c.negated || c.isList {
		return ""
	}
	return c.value
}

// Match reports whether a node meets the constraint. Values are case-insensitive, and a missing label has the value "".
func (c Constraint) Match(f *Facts) bool {
	if c.attr == nodeIP {
		a, err := netip.ParseAddr(f.Addr)
		return (err == nil && c.prefix.Contains(a.Unmap())) != c.negated
	}
	if c.isList {
		return slices.ContainsFunc(strings.Split(c.value, "|"), func(v string) bool { return strings.EqualFold(v, c.Of(f)) })
	}
	return strings.EqualFold(c.value, c.Of(f)) != c.negated
}

// Of returns a node's value of the constraint's attribute.
func (c Constraint) Of(f *Facts) string {
	switch c.attr {
	case nodeID:
		return f.ID
	case nodeHostname:
		return f.Hostname
	case nodeIP:
		return f.Addr
	case nodeRole:
		if f.Worker {
			return roleWorker
		}
		return roleServer
	case nodeOS:
		os, _, _ := strings.Cut(f.Platform, "/")
		return os
	case nodeArch:
		_, arch, _ := strings.Cut(f.Platform, "/")
		arch, _, _ = strings.Cut(arch, "/")
		return normalizeArch(arch)
	case nodeLabel:
		return f.Labels[c.label]
	}
	return f.EngineLabels[c.label]
}

// Unmet returns the first constraint that a node does not meet, or nil.
func Unmet(constraints []Constraint, f *Facts) *Constraint {
	at := slices.IndexFunc(constraints, func(c Constraint) bool { return !c.Match(f) })
	if at < 0 {
		return nil
	}
	return &constraints[at]
}

// Spread is a preference: tasks are spread evenly over the values of a label.
type Spread struct {
	engine bool
	label  string
}

// ParseSpread parses node.labels.NAME or engine.labels.NAME, the only forms that Swarm can spread over.
func ParseSpread(text string) (Spread, error) {
	attr, label, ok := parseLabel(strings.TrimSpace(text))
	if !ok {
		return Spread{}, fmt.Errorf("cannot spread over %q; use node.labels.NAME or engine.labels.NAME", text)
	}
	return Spread{engine: attr == engineLabel, label: label}, nil
}

// Branch returns the node's value of the label. Nodes without the label share the branch "".
func (s Spread) Branch(f *Facts) string {
	if s.engine {
		return f.EngineLabels[s.label]
	}
	return f.Labels[s.label]
}
