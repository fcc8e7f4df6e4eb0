package discovery

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the URL at which a browser reaches a site. No check uses it.

// ShownLink returns the link of a site, unless it has a secret value, a variable or a wildcard.
func (t *Target) ShownLink() string {
	if t.isSecret || strings.ContainsAny(t.link, "$*~") {
		return ""
	}
	return t.link
}

func formatLink(scheme, host string, port uint16, path string) string {
	isDefault := port == 0 || scheme == "http" && port == 80 || scheme == "https" && port == 443
	if !isDefault {
		host += fmt.Sprint(":", port)
	}
	return scheme + "://" + host + path
}

func hostOfPort(p manifest.Port) string {
	switch {
	case p.HostIP == "" || p.HostIP == "0.0.0.0" || p.HostIP == "::":
		return state.NodeInLink
	case strings.Contains(p.HostIP, ":"):
		return "[" + p.HostIP + "]"
	}
	return p.HostIP
}

// linkTo returns the link of a host of this proxy. If both schemes may work it is HTTP, which a proxy can redirect.
func (m *member) linkTo(h *host, t *Target) string {
	if !t.IsNamedHost() {
		return ""
	}
	plain, secure := m.publishedAs(t.Port), m.publishedAs(t.TLSPort)
	isDeclaredSecure := h.scheme == "https" || len(h.entryPoints) > 0 && h.clientScheme() == "https"
	if isDeclaredSecure || plain == 0 && h.clientScheme() == "https" {
		return formatLink("https", t.Host, secure, h.path)
	}
	return formatLink("http", t.Host, plain, h.path)
}

// publishedAs returns the host port that leads to a container port, or 0.
func (m *member) publishedAs(port uint16) uint16 {
	if m.spec.NetworkMode == "host" {
		return port
	}
	at := slices.IndexFunc(m.spec.Ports, func(p manifest.Port) bool { return p.Target == port && p.Proto() == "tcp" })
	if at < 0 {
		return 0
	}
	return m.spec.Ports[at].Published
}
