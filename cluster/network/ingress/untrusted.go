package ingress

import (
	"net/netip"
	"time"
)

// This file handles a tunnel or proxy in front that has not been declared. It forwards HTTPS requests over plain HTTP,
// so a redirect to HTTPS would send its clients in a loop.

// untrustedMemory is how long such a proxy is reported after its last request.
const untrustedMemory = 24 * time.Hour

type sighting struct {
	peer netip.Addr
	at   time.Duration // uptime
}

// admitUntrustedProxy notes the peer, and believes its scheme unless a rule would take it for a private client.
func (x *exchange) admitUntrustedProxy() {
	if known := x.proxy.untrustedProxy(); !known.IsValid() || known == x.peer { // so that the report is stable
		x.proxy.untrusted.Store(&sighting{x.peer, x.start})
	}
	ignoresAddress := func(_ *exchange, rule *route) bool { return len(rule.allowed) == 0 && rule.ForwardAuth == nil }
	if x.passes(ignoresAddress) {
		x.scheme = "https"
	}
}

// untrustedProxy returns the address of such a proxy, or the zero Addr.
func (p *Proxy) untrustedProxy() netip.Addr {
	last := p.untrusted.Load()
	if last == nil || uptime()-last.at > untrustedMemory || contains(p.config.Load().TrustedProxies, last.peer) {
		return netip.Addr{}
	}
	return last.peer
}
