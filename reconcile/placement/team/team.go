// Package team decides what a source may use. The source is the tenant, and its previews count as part of it.
package team

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// Published replicates the [Settings] under the empty name, because only the leader loads the policy source.
	Published state.Records[Settings] = "teams"
	// SecretScopes holds the scope of each secret that has one, by name. Log format 6.
	SecretScopes state.Records[Scope] = "secret-scope"
)

func init() { state.Declare(Published, SecretScopes) }

// Others is the key of the limits for the sources that have no entry of their own.
const Others = "*"

// Settings is what the policy source says about sources.
type Settings struct {
	Sources map[string]Limits `json:"sources,omitempty"`
	Prices  Prices            `json:"prices,omitzero"`
}

// IsZero reports whether the policy source says nothing about sources.
func (s Settings) IsZero() bool { return len(s.Sources) == 0 && s.Prices == Prices{} }

// Of returns the limits of a source or of one of its previews.
func (s Settings) Of(source string) Limits {
	if limits, ok := s.Sources[Of(source)]; ok {
		return limits
	}
	return s.Sources[Others]
}

// Limits restricts one source. Hosts, Ports and Nodes allow everything if they are nil, and nothing if they are empty.
type Limits struct {
	Quota manifest.Quota       `json:"quota,omitzero"`
	Hosts []string             `json:"hosts,omitzero"` // names, or *.DOMAIN for all names below a domain
	Ports []manifest.PortRange `json:"ports,omitzero"`
	Nodes []string             `json:"nodes,omitzero"` // names or constraints, of which one must match
	// Networks, Volumes and Secrets are shared with the source, by real name.
	Networks []string `json:"networks,omitempty"`
	Volumes  []string `json:"volumes,omitempty"`
	Secrets  []string `json:"secrets,omitempty"`
}

// Prices are for one month of a CPU, a GiB of memory and a GiB of disk. A resource without a price is free.
type Prices struct {
	Currency string  `json:"currency,omitempty"`
	CPU      float64 `json:"cpu,omitzero"`
	Memory   float64 `json:"memory,omitzero"`
	Disk     float64 `json:"disk,omitzero"`
}

// Of returns the tenant of a source: the source itself, or the parent of a preview.
func Of(source string) string {
	parent, _ := state.ParentSource(source)
	return parent
}

// AllowsNode reports whether the source's tasks may be placed on a node.
func (l Limits) AllowsNode(name string, facts *manifest.Facts) bool {
	return l.Nodes == nil || slices.ContainsFunc(l.Nodes, func(entry string) bool {
		if !strings.Contains(entry, "=") {
			return entry == name
		}
		c, err := manifest.ParseConstraint(entry)
		return err == nil && manifest.Unmet([]manifest.Constraint{c}, facts) == nil
	})
}

func (l Limits) allowsHost(host string) bool {
	host = strings.ToLower(host)
	return l.Hosts == nil || slices.ContainsFunc(l.Hosts, func(allowed string) bool {
		suffix, isWildcard := strings.CutPrefix(allowed, "*")
		return allowed == host || (isWildcard && strings.HasSuffix(host, suffix))
	})
}

// allowsPort accepts a port without a number, because gitopsd chooses a free one for it.
func (l Limits) allowsPort(p manifest.Port) bool {
	return l.Ports == nil || p.Published == 0 || slices.ContainsFunc(l.Ports, func(r manifest.PortRange) bool {
		return r.Protocol == p.Proto() && r.First <= p.Published && p.Published <= r.Last
	})
}

// Scope limits a credential to a source, or to one of its stacks. The zero Scope is the whole cluster.
type Scope struct {
	Source string `json:"source,omitempty"`
	Stack  string `json:"stack,omitempty"`
}

// Salvage implements [state.Salvager]: a secret whose scope is unreadable is available to no stack.
func (s *Scope) Salvage(*state.View, string, []byte) { *s = Scope{Source: "(unreadable)"} }

// ScopeOfStack returns the narrowest scope that contains a stack. Its source is empty if the stack does not exist.
func ScopeOfStack(v *state.View, stack string) Scope {
	return Scope{Of(lookup.Stack(v, stack).Source), stack}
}

// Contains reports whether a user, given as its narrowest scope, is within s.
func (s Scope) Contains(user Scope) bool {
	return s == Scope{} || (s.Source == Of(user.Source) && (s.Stack == "" || s.Stack == user.Stack))
}

// Flags returns the flags of gitopsctl that select the scope, each with a leading space.
func (s Scope) Flags() (flags string) {
	if s.Source != "" {
		flags += " --source " + s.Source
	}
	if s.Stack != "" {
		flags += " --stack " + s.Stack
	}
	return flags
}

func (s Scope) String() string {
	switch {
	case s.Stack != "":
		return "stack " + s.Stack + " of source " + s.Source
	case s.Source != "":
		return "source " + s.Source
	}
	return "all sources"
}

// Key returns the name under which a credential with this scope is stored: NAME, NAME/SOURCE or NAME/SOURCE/STACK.
func (s Scope) Key(name string) string {
	return strings.TrimRight(name+"/"+s.Source+"/"+s.Stack, "/")
}

// SplitKey is the inverse of [Scope.Key], for a name without a slash.
func SplitKey(key string) (name string, s Scope) {
	name, rest, _ := strings.Cut(key, "/")
	s.Source, s.Stack, _ = strings.Cut(rest, "/")
	return name, s
}
