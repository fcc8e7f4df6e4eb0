package names

import (
	"context"
	"errors"
	"net"
	"net/netip"

	"github.com/miekg/dns"
)

// Probe checks that the server of this package answers at an address. It queries the search domain, which is never
// forwarded.
func Probe(ctx context.Context, server netip.AddrPort, domain string) error {
	answer, _, err := new(dns.Client).ExchangeContext(ctx, new(dns.Msg).SetQuestion(dns.Fqdn(domain), dns.TypeA), server.String())
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		return failed.Err // without the source port, which changes with every query
	}
	if err == nil && (answer.Rcode != dns.RcodeSuccess || !answer.Authoritative) {
		return errors.New("another DNS server answers there")
	}
	return err
}
