package certs

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/libdns/cloudflare"
	"github.com/libdns/libdns"
	"github.com/miekg/dns"

	"github.com/gitopsd/gitopsd/reconcile/network/routes"
)

// HostRecords are the records that decide where a host name leads.
type HostRecords struct {
	Addrs   []netip.Addr
	IsAlias bool // it has a CNAME
}

// Zone edits the A and AAAA records of a DNS zone. It may cache what it reads, so use it for one pass only.
type Zone interface {
	// Lookup returns the records with exactly this name, and none that a wildcard supplies.
	Lookup(ctx context.Context, host string) (HostRecords, error)
	// Update adds and then removes single values, and leaves all others alone.
	Update(ctx context.Context, host string, add, remove []netip.Addr, ttl time.Duration) error
}

// OpenZone returns a zone at the DNS provider of the settings.
func OpenZone(s routes.IngressSettings, credential, zone string, client *http.Client) (Zone, error) {
	switch s.DNSProvider {
	case routes.Cloudflare:
		provider := &cloudflare.Provider{APIToken: credential, HTTPClient: client}
		return &cloudflareZone{provider: provider, zone: dns.Fqdn(zone)}, nil
	case routes.RFC2136:
		return rfc2136Zone{s, credential, dns.Fqdn(zone)}, nil
	}
	return nil, errors.New("no DNS provider is set; run `gitopsctl ingress set --dns-provider NAME`")
}

type rfc2136Zone struct {
	settings     routes.IngressSettings
	secret, zone string
}

func (z rfc2136Zone) Lookup(ctx context.Context, host string) (found HostRecords, err error) {
	name := dns.Fqdn(host)
	// A query also matches wildcards. The prerequisite of an empty update does not.
	check := new(dns.Msg).SetUpdate(z.zone)
	check.NameUsed([]dns.RR{&dns.ANY{Hdr: dns.RR_Header{Name: name}}})
	reply, err := exchangeSigned(ctx, z.settings, z.secret, check, dns.RcodeNameError)
	if err != nil || reply.Rcode == dns.RcodeNameError {
		return found, z.describe("read", err)
	}
	for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
		question := new(dns.Msg).SetQuestion(name, kind)
		question.RecursionDesired = false
		// NXDOMAIN is the answer for a CNAME without a target.
		if reply, err = exchangeSigned(ctx, z.settings, z.secret, question, dns.RcodeNameError); err != nil {
			return found, z.describe("read", err)
		}
		if !reply.Authoritative {
			return found, z.describe("read", fmt.Errorf("the server is not authoritative for %s", host))
		}
		for _, rr := range reply.Answer {
			switch record := rr.(type) {
			case *dns.CNAME:
				return HostRecords{IsAlias: true}, nil
			case *dns.A:
				addr, _ := netip.AddrFromSlice(record.A)
				found.Addrs = append(found.Addrs, addr.Unmap())
			case *dns.AAAA:
				addr, _ := netip.AddrFromSlice(record.AAAA)
				found.Addrs = append(found.Addrs, addr)
			}
		}
	}
	return found, nil
}

func (z rfc2136Zone) Update(ctx context.Context, host string, add, remove []netip.Addr, ttl time.Duration) error {
	toRecords := func(addrs []netip.Addr) (records []dns.RR) {
		for _, addr := range addrs {
			header := dns.RR_Header{Name: dns.Fqdn(host), Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: uint32(ttl.Seconds())}
			if addr.Is4() {
				records = append(records, &dns.A{Hdr: header, A: addr.AsSlice()})
				continue
			}
			header.Rrtype = dns.TypeAAAA
			records = append(records, &dns.AAAA{Hdr: header, AAAA: addr.AsSlice()})
		}
		return records
	}
	update := new(dns.Msg).SetUpdate(z.zone)
	update.Insert(toRecords(add))
	update.Remove(toRecords(remove))
	_, err := exchangeSigned(ctx, z.settings, z.secret, update)
	return z.describe("update", err)
}

func (z rfc2136Zone) describe(verb string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s zone %s at %s: %w", verb, z.zone, z.settings.DNSServer, err)
}

type cloudflareZone struct {
	provider *cloudflare.Provider
	zone     string
	hosts    map[string]HostRecords // by relative name; nil until the zone was read
	readErr  error
}

func (z *cloudflareZone) Lookup(ctx context.Context, host string) (HostRecords, error) {
	if z.hosts == nil {
		records, err := z.provider.GetRecords(ctx, z.zone)
		z.hosts, z.readErr = map[string]HostRecords{}, z.describe("read", err)
		for _, record := range records {
			rr := record.RR()
			found := z.hosts[rr.Name]
			if addr, err := netip.ParseAddr(rr.Data); err == nil && (rr.Type == "A" || rr.Type == "AAAA") {
				found.Addrs = append(found.Addrs, addr)
			}
			found.IsAlias = found.IsAlias || rr.Type == "CNAME"
			z.hosts[rr.Name] = found
		}
	}
	return z.hosts[libdns.RelativeName(dns.Fqdn(host), z.zone)], z.readErr
}

func (z *cloudflareZone) Update(ctx context.Context, host string, add, remove []netip.Addr, ttl time.Duration) error {
	toRecords := func(addrs []netip.Addr) (records []libdns.Record) {
		for _, addr := range addrs {
			// Cloudflare rejects shorter TTLs on most plans.
			name, ttl := libdns.RelativeName(dns.Fqdn(host), z.zone), max(ttl, recordTTL*time.Second)
			records = append(records, libdns.Address{Name: name, IP: addr, TTL: ttl})
		}
		return records
	}
	_, err := z.provider.AppendRecords(ctx, z.zone, toRecords(add))
	if err == nil {
		_, err = z.provider.DeleteRecords(ctx, z.zone, toRecords(remove))
	}
	return z.describe("update", err)
}

func (z *cloudflareZone) describe(verb string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s zone %s at Cloudflare: %s", verb, z.zone, strings.ReplaceAll(err.Error(), z.provider.APIToken, "***"))
}
