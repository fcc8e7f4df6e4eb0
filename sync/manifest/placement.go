package manifest

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Placement says which nodes may run a service's tasks, and how they spread over those. Grammar and meaning are Swarm's.
type Placement struct {
	Constraints []string `json:"constraints,omitempty"` // all must hold; [ParseConstraint] reads one
	Spread      []string `json:"spread,omitempty"`      // preferences, in order; [ParseSpread] reads one
	MaxPerNode  int      `json:"maxPerNode,omitzero"`   // tasks of the service that are meant to run on one node at a time; 0 = no limit
	// What follows is ours (x-gitops), not Swarm's.

	// Pack fills nodes one after another, instead of spreading tasks over them. Tasks of one service are spread all the same.
	Pack bool `json:"pack,omitzero"`
	// Priority says who comes first where there is not room for all; 0 is the default, more is more important.
	Priority int `json:"priority,omitzero"`
	// Preempt lets tasks that find no room stop those of services of a lower priority.
	Preempt bool `json:"preempt,omitzero"`
	// Rebalance lets running tasks move when they are spread unevenly, as after a node joined.
	Rebalance bool `json:"rebalance,omitzero"`
}

// MaxPriority bounds priorities, on both sides of 0.
const MaxPriority = 1000

// Quota bounds what the tasks of a stack may have in all; 0 = no bound. A task that reserves nothing of a kind needs nothing of it.
type Quota struct {
	Tasks  int   `json:"tasks,omitzero"`
	CPU    CPU   `json:"cpu,omitzero"` // reserved, as Memory
	Memory Bytes `json:"memory,omitzero"`
}

// Facts are what constraints and preferences ask of a node.
type Facts struct {
	ID           string
	Hostname     string
	Addr         string // IP address; empty = not known: it is in no network
	Worker       bool   // else it is a server, which Swarm calls manager
	Platform     string // os/arch[/variant]
	Labels       map[string]string
	EngineLabels map[string]string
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

// attributes are the keys of constraints but for labels, whose keys go on after these prefixes.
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

// Constraint is one condition on a node: an attribute, == or !=, a value.
type Constraint struct {
	text   string
	attr   attribute
	label  string // of nodeLabel and engineLabel
	differ bool   // !=
	value  string
	prefix netip.Prefix // of nodeIP
}

// ParseConstraint reads a constraint as Swarm does: KEY==VALUE or KEY!=VALUE, spaces around both are ignored. Keys are not case-sensitive, but the names of labels are.
// Other than Swarm, which never finds a node for them, it refuses keys, roles and addresses that do not exist. Errors say what to write.
func ParseConstraint(text string) (Constraint, error) {
	key, value, found := strings.Cut(text, "==")
	differ := false
	if !found {
		if key, value, found = strings.Cut(text, "!="); !found {
			return Constraint{}, fmt.Errorf("invalid constraint %q; use ATTRIBUTE==VALUE or ATTRIBUTE!=VALUE", text)
		}
		differ = true
	}
	key, value = strings.TrimSpace(key), strings.TrimSpace(value)
	c := Constraint{text: key + "==" + value, differ: differ, value: value}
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
	case strings.ContainsFunc(value, func(r rune) bool { return !inValue(r) }):
		return Constraint{}, fmt.Errorf(`%q: the value %q can't be one; write letters, digits, spaces and :-_.*()?+[]\^$|/`, text, value)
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
		c.value = normalArch(value)
	}
	return c, nil
}

// ParseConstraints reads all constraints of a service.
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

// parseLabel reads the key of a label: what follows the prefix is the label's name, as it is written.
func parseLabel(key string) (attribute, string, bool) {
	for _, p := range labelPrefixes {
		if len(key) > len(p.name) && strings.EqualFold(key[:len(p.name)], p.name) && !strings.ContainsFunc(key, func(r rune) bool { return !inKey(r) }) {
			return p.attr, key[len(p.name):], true
		}
	}
	return 0, "", false
}

func alphanumeric(r rune) bool {
	return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
}

// inKey says whether Swarm takes the letter in the key of a constraint.
func inKey(r rune) bool { return alphanumeric(r) || strings.ContainsRune("-_.", r) }

// inValue says whether Swarm takes the letter in the value of a constraint.
func inValue(r rune) bool {
	return alphanumeric(r) || strings.ContainsRune(":-_ \t\n\f\r.*()?+[]\\^$|/", r)
}

// parseNetwork reads an address or a network. One of IPv4 that is written as IPv6 is the same as the one of IPv4.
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

// normalArch is Go's name of an architecture that is also known by the kernel's.
func normalArch(arch string) string {
	switch strings.ToLower(arch) {
	case "x86_64", "x86-64":
		return "amd64"
	case "aarch64":
		return "arm64"
	}
	return arch
}

// String is the constraint as it was written, without spaces.
func (c Constraint) String() string { return c.text }

// Match says whether a node is as the constraint wants it. Values are compared without regard to case; a label that the node lacks has the value "".
func (c Constraint) Match(f *Facts) bool {
	if c.attr == nodeIP {
		a, err := netip.ParseAddr(f.Addr)
		return (err == nil && c.prefix.Contains(a.Unmap())) != c.differ
	}
	return strings.EqualFold(c.value, c.Of(f)) != c.differ
}

// Of is the value that a node has for what the constraint asks.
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
		return normalArch(arch)
	case nodeLabel:
		return f.Labels[c.label]
	}
	return f.EngineLabels[c.label]
}

// Unmet is the first of the constraints that a node does not match; nil = it matches all of them.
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

// ParseSpread reads node.labels.NAME or engine.labels.NAME, which is all that Swarm can spread over.
func ParseSpread(text string) (Spread, error) {
	attr, label, ok := parseLabel(strings.TrimSpace(text))
	if !ok {
		return Spread{}, fmt.Errorf("cannot spread over %q; use node.labels.NAME or engine.labels.NAME", text)
	}
	return Spread{engine: attr == engineLabel, label: label}, nil
}

// Branch is the node's value of the label. All nodes that lack the label are one branch, with those whose value is "".
func (s Spread) Branch(f *Facts) string {
	if s.engine {
		return f.EngineLabels[s.label]
	}
	return f.Labels[s.label]
}
