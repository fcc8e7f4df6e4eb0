package certs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/libdns/cloudflare"
	"github.com/libdns/libdns"
	"github.com/mholt/acmez/v3/acme"
	"github.com/miekg/dns"

	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	recordTTL          = 60  // seconds
	tsigFudge          = 300 // seconds
	dnsTimeout         = 5 * time.Second
	propagationTimeout = 2 * time.Minute
	propagationPoll    = 2 * time.Second
)

// txtRecord has fully qualified names.
type txtRecord struct{ zone, name, value string }

// recordWriter adds or removes one value, and leaves the other values of the name alone.
type recordWriter func(ctx context.Context, r txtRecord, add bool) error

// dnsSolver solves the DNS-01 challenge of one order.
type dnsSolver struct {
	write  recordWriter
	server string // if set, the only server that is queried
	record txtRecord
}

func newDNSSolver(s routes.IngressSettings, credential string, client *http.Client) (*dnsSolver, error) {
	switch s.DNSProvider {
	case routes.Cloudflare:
		return &dnsSolver{write: cloudflareWriter(credential, client), server: s.DNSServer}, nil
	case routes.RFC2136:
		return &dnsSolver{write: rfc2136Writer(s, credential), server: s.DNSServer}, nil
	}
	return nil, errors.New("the dns-01 challenge needs a provider; run `gitopsctl ingress set --dns-provider NAME`")
}

func cloudflareWriter(token string, client *http.Client) recordWriter {
	provider := &cloudflare.Provider{APIToken: token, HTTPClient: client}
	return func(ctx context.Context, r txtRecord, add bool) error {
		change := provider.DeleteRecords
		if add {
			change = provider.AppendRecords
		}
		record := libdns.TXT{Name: libdns.RelativeName(r.name, r.zone), Text: r.value, TTL: recordTTL * time.Second}
		if _, err := change(ctx, r.zone, []libdns.Record{record}); err != nil {
			return fmt.Errorf("update zone %s at Cloudflare: %s", r.zone, strings.ReplaceAll(err.Error(), token, "***"))
		}
		return nil
	}
}

func rfc2136Writer(s routes.IngressSettings, secret string) recordWriter {
	return func(ctx context.Context, r txtRecord, add bool) error {
		header := dns.RR_Header{Name: r.name, Rrtype: dns.TypeTXT, Class: dns.ClassINET, Ttl: recordTTL}
		records, update := []dns.RR{&dns.TXT{Hdr: header, Txt: []string{r.value}}}, new(dns.Msg).SetUpdate(r.zone)
		if add {
			update.Insert(records)
		} else {
			update.Remove(records)
		}
		_, err := exchangeSigned(ctx, s, secret, update)
		if err != nil {
			return fmt.Errorf("update zone %s at %s: %w", r.zone, s.DNSServer, err)
		}
		return nil
	}
}

// exchangeSigned sends a message with the TSIG key. A response code other than success or one of accepted is an error.
func exchangeSigned(
	ctx context.Context, s routes.IngressSettings, secret string, m *dns.Msg, accepted ...int,
) (*dns.Msg, error) {
	key := dns.CanonicalName(s.TSIGName)
	client := &dns.Client{Net: "tcp", Timeout: dnsTimeout, TsigSecret: map[string]string{key: secret}}
	m.SetTsig(key, dns.Fqdn(cmp.Or(s.TSIGAlgorithm, dns.HmacSHA256)), tsigFudge, time.Now().Unix())
	reply, _, err := client.ExchangeContext(ctx, m, s.DNSServer)
	if reply != nil && reply.Rcode != dns.RcodeSuccess && !slices.Contains(accepted, reply.Rcode) {
		err = fmt.Errorf("the server responded with %s; check the TSIG key", dns.RcodeToString[reply.Rcode])
	}
	return reply, err
}

func (s *dnsSolver) Present(ctx context.Context, c acme.Challenge) (err error) {
	s.record = txtRecord{name: dns.Fqdn(c.DNS01TXTRecordName()), value: c.DNS01KeyAuthorization()}
	if s.record.zone, err = s.findZone(ctx, s.record.name); err != nil {
		return err
	}
	return s.write(ctx, s.record, true)
}

// CleanUp also runs when the order was canceled.
func (s *dnsSolver) CleanUp(ctx context.Context, _ acme.Challenge) error {
	if s.record.zone == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dnsTimeout)
	defer cancel()
	return s.write(ctx, s.record, false)
}

// Wait returns when the zone's servers have the record. After a timeout the CA is asked anyway,
// because this node may see other DNS answers than the CA does.
func (s *dnsSolver) Wait(ctx context.Context, _ acme.Challenge) error {
	for deadline := time.Now().Add(propagationTimeout); !s.isVisible(ctx) && time.Now().Before(deadline); {
		if !ctxtime.Sleep(ctx, propagationPoll) {
			return ctx.Err()
		}
	}
	return nil
}

func (s *dnsSolver) isVisible(ctx context.Context) bool {
	var servers []string
	if s.server != "" {
		servers = []string{s.server}
	} else if records, err := net.DefaultResolver.LookupNS(ctx, s.record.zone); err == nil {
		for _, ns := range records {
			servers = append(servers, net.JoinHostPort(ns.Host, "53"))
		}
	}
	hasValue := func(rr dns.RR) bool {
		txt, ok := rr.(*dns.TXT)
		return ok && slices.Contains(txt.Txt, s.record.value)
	}
	for _, server := range servers {
		if answer, err := query(ctx, s.record.name, dns.TypeTXT, server); err != nil ||
			!slices.ContainsFunc(answer, hasValue) {
			return false
		}
	}
	return len(servers) > 0
}

// findZone returns the closest enclosing name that has an SOA record.
func (s *dnsSolver) findZone(ctx context.Context, name string) (string, error) {
	servers := []string{s.server}
	if s.server == "" {
		config, err := dns.ClientConfigFromFile("/etc/resolv.conf")
		if err != nil {
			return "", fmt.Errorf("read the node's resolvers: %w", err)
		}
		servers = nil
		for _, host := range config.Servers {
			servers = append(servers, net.JoinHostPort(host, config.Port))
		}
	}
	for _, start := range dns.Split(name) {
		answer, err := query(ctx, name[start:], dns.TypeSOA, servers...)
		if err != nil {
			return "", fmt.Errorf("find the DNS zone of %s: %w", name, err)
		}
		if len(answer) > 0 && answer[0].Header().Rrtype == dns.TypeSOA { // not the SOA behind a CNAME
			return name[start:], nil
		}
	}
	return "", fmt.Errorf("no DNS zone contains %s; name its server with `gitopsctl ingress set --dns-server`", name)
}

// query returns the answer of the first server that responds.
func query(ctx context.Context, name string, kind uint16, servers ...string) (_ []dns.RR, err error) {
	client := dns.Client{Net: "tcp", Timeout: dnsTimeout}
	for _, server := range servers {
		var reply *dns.Msg
		if reply, _, err = client.ExchangeContext(ctx, new(dns.Msg).SetQuestion(name, kind), server); err == nil {
			return reply.Answer, nil
		}
	}
	return nil, err
}
