package endpoints

import (
	"net/netip"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/allowlist"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Party is one end of a connection.
type Party struct {
	Service string // service key; empty for an address outside the cluster
	Addr    netip.Addr
	Allow   *manifest.Allow
}

// Connection is a connection as network policy sees it: after load balancing, with the client's
// own address.
type Connection struct {
	From, To Party
	Protocol string
	Port     uint16
}

// Decision is the result of one direction of a network policy.
type Decision struct {
	List *manifest.AllowList // nil if the direction is unrestricted
	Rule int                 // index of the first matching rule, or -1
}

// Allows reports whether the connection passes this direction.
func (d Decision) Allows() bool { return d.List == nil || d.Rule >= 0 }

// Party returns the task as an end of a connection on a network.
func (t Task) Party(network string) Party { return Party{t.Key(), t.Addr(network), t.Manifest.Allow} }

// Permits reports whether network policy lets one task connect to another on a network.
func Permits(from, to Task, network, protocol string, port uint16) bool {
	egress, ingress := Connection{from.Party(network), to.Party(network), protocol, port}.Evaluate()
	return egress.Allows() && ingress.Allows()
}

// Evaluate applies the client's egress rules and the server's ingress rules. Both must allow it.
func (c Connection) Evaluate() (egress, ingress Decision) {
	egress.Rule, ingress.Rule = -1, -1
	if allow := c.From.Allow; allow != nil && allow.Egress != nil {
		egress = c.decide(allow.Egress, c.From, c.To)
	}
	if allow := c.To.Allow; allow != nil && allow.Ingress != nil {
		ingress = c.decide(allow.Ingress, c.To, c.From)
	}
	return egress, ingress
}

func (c Connection) decide(list *manifest.AllowList, owner, peer Party) Decision {
	stack, _, _ := strings.Cut(owner.Service, "/")
	other := allowlist.Peer{Service: peer.Service, Addr: peer.Addr}
	return Decision{list, allowlist.FindRule(list, stack, other, c.Protocol, c.Port)}
}

// Selectors returns the values of [manifest.AllowRule.Selector] that match a service key.
func Selectors(service string) []string { return allowlist.Selectors(service) }
