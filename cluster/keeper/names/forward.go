package names

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
)

const (
	// ednsSize is the EDNS UDP payload size that avoids fragmentation, from DNS Flag Day 2020.
	ednsSize = 1232
	// forwardTimeout is for all servers together. A client's own timeout is 5 s by default.
	forwardTimeout = 4500 * time.Millisecond
	// tcpTimeout leaves the time to use a truncated response, if the server ignores TCP.
	tcpTimeout = 2 * time.Second
	// These delays let a third server answer within 2 s.
	staggerDelay = 500 * time.Millisecond
	negativeHold = 1500 * time.Millisecond
)

// forwarder queries upstream servers.
type forwarder struct {
	resolvConf string
	queues     queues

	mu      sync.Mutex
	servers []string
	read    fileStamp
}

type fileStamp struct {
	mod  time.Time
	size int64
}

func newForwarder(resolvConf string) *forwarder {
	return &forwarder{resolvConf: resolvConf, queues: queues{byClient: map[netip.Addr]*clientQueue{}}}
}

// forward queries the servers until one responds. Negative responses count. It never queries an address for which own
// is true, because forwarding to a gateway would loop.
func (f *forwarder) forward(
	ctx context.Context, client netip.Addr, req *dns.Msg, servers []string, own func(netip.Addr) bool,
	exchange func(context.Context, *dns.Msg, string) (*dns.Msg, error),
) (*dns.Msg, error) {
	leave, err := f.queues.enter(ctx, client)
	if err != nil {
		return nil, err
	}
	defer leave()
	if len(servers) == 0 {
		if servers, err = f.hostServers(); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	var upstreams []string
	for _, s := range servers {
		if at, err := netip.ParseAddrPort(withPort(s)); err != nil || !own(at.Addr()) {
			upstreams = append(upstreams, withPort(s))
		}
	}
	if len(upstreams) == 0 {
		return nil, errors.New("no usable upstream DNS server; check the host's resolv.conf and the service's dns key")
	}
	return queryStaggered(ctx, upstreams, func(ctx context.Context, server string) (*dns.Msg, error) {
		m, err := exchange(ctx, req, server)
		failures := []int{dns.RcodeServerFailure, dns.RcodeRefused, dns.RcodeNotImplemented}
		if err == nil && slices.Contains(failures, m.Rcode) {
			return nil, fmt.Errorf("query %s: %s", server, dns.RcodeToString[m.Rcode])
		}
		return m, err
	})
}

// queryStaggered queries the servers in order. It starts the next query when one fails or is slow,
// and keeps waiting for the earlier ones. NXDOMAIN from a later server is held back for a while,
// because the slow server may be the only one that knows a private zone.
func queryStaggered(
	ctx context.Context, servers []string, query func(context.Context, string) (*dns.Msg, error),
) (*dns.Msg, error) {
	type response struct {
		server int
		msg    *dns.Msg
		err    error
	}
	responses := make(chan response, len(servers))
	next := time.NewTimer(0)
	defer next.Stop()
	release := time.After(negativeHold)
	var pending []int
	var held response
	var errs []error
	for started := 0; len(errs) < len(servers); {
		select {
		case <-ctx.Done():
			return nil, errors.Join(append(errs, ctx.Err())...)
		case <-release:
			release = nil
		case <-next.C:
			if i := started; i < len(servers) && held.msg == nil {
				started, pending = i+1, append(pending, i)
				next.Reset(staggerDelay)
				go func() {
					m, err := query(ctx, servers[i])
					responses <- response{i, m, err}
				}()
			}
		case r := <-responses:
			pending = slices.DeleteFunc(pending, func(i int) bool { return i == r.server })
			switch {
			case r.err != nil:
				errs = append(errs, r.err)
				next.Reset(0)
			case r.msg.Rcode != dns.RcodeNameError:
				return r.msg, nil
			default:
				held = r
			}
		}
		awaitsEarlier := release != nil && len(pending) > 0 && pending[0] < held.server
		if held.msg != nil && !awaitsEarlier {
			return held.msg, nil
		}
	}
	return nil, errors.Join(errs...)
}

// roundTrip sends one query. Unlike the library's ExchangeContext, it returns when ctx is canceled.
func roundTrip(ctx context.Context, namespace, protocol string, query *dns.Msg, server string) (*dns.Msg, error) {
	client := &dns.Client{Net: protocol, Timeout: forwardTimeout, UDPSize: ednsSize}
	conn, err := openIn(namespace, func() (*dns.Conn, error) { return client.DialContext(ctx, server) })
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	m, _, err := client.ExchangeWithConnContext(ctx, query, conn)
	return m, err
}

// exchangeFrom queries one server over UDP, and over TCP if the response is truncated. Many routers do not serve TCP.
// The truncated response is then used, as a direct client of that router would.
func exchangeFrom(ctx context.Context, namespace string, req *dns.Msg, server string) (*dns.Msg, error) {
	upstreamQuery := new(dns.Msg)
	upstreamQuery.SetQuestion(req.Question[0].Name, req.Question[0].Qtype)
	upstreamQuery.Question[0].Qclass = req.Question[0].Qclass
	upstreamQuery.RecursionDesired, upstreamQuery.CheckingDisabled = req.RecursionDesired, req.CheckingDisabled
	opt := req.IsEdns0()
	if opt != nil { // use EDNS only if the client does: some routers ignore EDNS queries
		upstreamQuery.SetEdns0(ednsSize, opt.Do())
	}
	m, err := roundTrip(ctx, namespace, "udp", upstreamQuery, server)
	if err == nil && m.Rcode == dns.RcodeFormatError { // the server does not support EDNS
		upstreamQuery.Extra = nil
		m, err = roundTrip(ctx, namespace, "udp", upstreamQuery, server)
	}
	if err == nil && m.Truncated {
		ctx, cancel := context.WithTimeout(ctx, tcpTimeout)
		defer cancel()
		whole, failed := roundTrip(ctx, namespace, "tcp", upstreamQuery, server)
		if failed == nil {
			m = whole
		} else if len(m.Answer) == 0 {
			err = failed
		}
	}
	if err != nil {
		return nil, fmt.Errorf("query %s: %w", server, err)
	}
	m.Id, m.Question = req.Id, req.Question
	// The OPT record is hop-by-hop.
	extra := m.Extra[:0]
	for _, rr := range m.Extra {
		if rr.Header().Rrtype != dns.TypeOPT {
			extra = append(extra, rr)
		}
	}
	m.Extra = extra
	if opt != nil {
		m.SetEdns0(ednsSize, opt.Do())
	}
	return m, nil
}

// hostServers returns the servers in resolv.conf. It rereads the file after a change, because DHCP and VPN clients
// rewrite it.
func (f *forwarder) hostServers() ([]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	st, err := os.Stat(f.resolvConf)
	if err != nil {
		return nil, fmt.Errorf("read the host's resolvers: %w", err)
	}
	stamp := fileStamp{st.ModTime(), st.Size()}
	if f.servers != nil && stamp == f.read {
		return f.servers, nil
	}
	conf, err := dns.ClientConfigFromFile(f.resolvConf)
	if err != nil {
		return nil, fmt.Errorf("read the host's resolvers: %w", err)
	}
	f.servers, f.read = conf.Servers, stamp
	return f.servers, nil
}

func withPort(server string) string {
	if a, err := netip.ParseAddr(strings.Trim(server, "[]")); err == nil {
		return net.JoinHostPort(a.String(), "53")
	}
	if _, _, err := net.SplitHostPort(server); err == nil {
		return server
	}
	return net.JoinHostPort(server, "53")
}
