package names

import (
	"strings"

	"github.com/miekg/dns"
)

// ownsName reports whether a name is below the client's own domain. The client may be nil.
func (c *Client) ownsName(name string) bool {
	return c != nil && c.Domain != "" && strings.HasSuffix(name, "."+c.Domain)
}

// followAlias returns the query to answer instead of req, and a function that turns its response into one for req. The
// client may be nil.
func (c *Client) followAlias(req *dns.Msg) (*dns.Msg, func(*dns.Msg) *dns.Msg) {
	asked := req.Question[0]
	if c == nil || c.Aliases[normal(asked.Name)] == "" {
		return req, func(m *dns.Msg) *dns.Msg { return m }
	}
	next := req.Copy()
	next.Question[0].Name = dns.Fqdn(c.Aliases[normal(asked.Name)])
	return next, func(m *dns.Msg) *dns.Msg {
		alias := &dns.CNAME{Hdr: header(asked.Name, dns.TypeCNAME), Target: next.Question[0].Name}
		m.Question, m.Answer = req.Question, append([]dns.RR{alias}, m.Answer...)
		return m
	}
}
