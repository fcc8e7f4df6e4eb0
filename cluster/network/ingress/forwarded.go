package ingress

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

func contains(prefixes []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// parseAddr accepts an address with or without a port. It returns the zero Addr for anything else.
func parseAddr(text string) netip.Addr {
	addrPort, err := netip.ParseAddrPort(text)
	addr := addrPort.Addr()
	if err != nil {
		addr, _ = netip.ParseAddr(text)
	}
	return addr.Unmap().WithZone("")
}

// identifyClient sets the client's address and scheme, and removes untrusted forwarding headers.
func (x *exchange) identifyClient() {
	x.peer = parseAddr(x.in.RemoteAddr)
	x.client, x.scheme = x.peer, "http"
	if x.in.TLS != nil {
		x.scheme = "https"
	}
	header, trusted := x.in.Header, x.config.TrustedProxies
	isProxy := !x.config.ProxyProtocol && contains(trusted, x.peer)
	if !isProxy && x.site == nil { // a task could send the headers to the service directly
		isPrivate := x.peer.IsPrivate() || x.peer.IsLoopback()
		x.claimsHTTPS = isPrivate && x.in.TLS == nil && header.Get("X-Forwarded-Proto") == "https"
		for name := range header {
			if isForwardingHeader(name) {
				delete(header, name)
			}
		}
		return
	}
	if scheme := header.Get("X-Forwarded-Proto"); scheme == "http" || scheme == "https" {
		x.scheme = scheme
	}
	if x.site != nil || len(header["X-Forwarded-For"]) == 0 {
		return
	}
	for _, hop := range slices.Backward(strings.Split(strings.Join(header["X-Forwarded-For"], ","), ",")) {
		if x.client = parseAddr(strings.TrimSpace(hop)); !contains(trusted, x.client) {
			break
		}
	}
}

// dashed returns a header name as CGI and WSGI applications read it.
func dashed(name string) string {
	if strings.ContainsAny(name, "_.") {
		return http.CanonicalHeaderKey(strings.ReplaceAll(strings.ReplaceAll(name, "_", "-"), ".", "-"))
	}
	return name
}

func isForwardingHeader(name string) bool {
	name = dashed(name)
	others := []string{"Forwarded", "X-Real-Ip", "X-Original-Url", "X-Original-Method", "X-Rewrite-Url"}
	return strings.HasPrefix(name, "X-Forwarded-") || slices.Contains(others, name)
}

// replaceHeader removes all spellings of a header and then sets its values, if any.
func replaceHeader(header http.Header, name string, values []string) {
	for other := range header {
		if dashed(other) == dashed(name) {
			delete(header, other)
		}
	}
	if len(values) > 0 {
		header[name] = values
	}
}

func (x *exchange) setForwarded(out http.Header) {
	in, peer := x.in.Header, x.peer.String()
	chain, client := peer, peer
	if earlier := in["X-Forwarded-For"]; len(earlier) > 0 {
		chain, client = strings.Join(earlier, ", ")+", "+peer, x.client.String()
	}
	if x.site != nil {
		client = cmp.Or(in.Get("X-Real-Ip"), client)
	}
	values := []string{chain, cmp.Or(in.Get("X-Forwarded-Host"), x.in.Host), x.scheme, client} // one allocation
	for i, name := range [...]string{"X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip"} {
		out[name] = values[i : i+1 : i+1]
	}
}
