package names

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
)

// forwardBurst sends queries of one client at once to a server that answers after a delay. It returns the number that
// failed, and the most that the server had at a time.
func forwardBurst(ctx context.Context, f *forwarder, client string, queries int, delay time.Duration) (failed, peak int) {
	var mu sync.Mutex
	var open, most int // a canceled query still counts after the return, so neither may be a result
	count := func(change int) {
		mu.Lock()
		defer mu.Unlock()
		open += change
		most = max(most, open)
	}
	exchange := func(ctx context.Context, _ *dns.Msg, _ string) (*dns.Msg, error) {
		count(1)
		defer count(-1)
		return scriptedQuery(ctx, "NOERROR "+delay.String())
	}
	var all sync.WaitGroup
	var failures atomic.Int64
	for range queries {
		all.Go(func() {
			isOwn := func(netip.Addr) bool { return false }
			if _, err := f.forward(ctx, netip.MustParseAddr(client), new(dns.Msg), []string{"upstream"}, isOwn, exchange); err != nil {
				failures.Add(1)
			}
		})
	}
	all.Wait()
	mu.Lock()
	defer mu.Unlock()
	return int(failures.Load()), most
}

// A lookup is two queries, and a client tries for ten seconds.
func TestBurstOfLookupsResolves(t *testing.T) {
	for _, delay := range []time.Duration{100 * time.Millisecond, 4 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			const dnsmasqLimit = 150
			start := time.Now()
			failed, peak := forwardBurst(t.Context(), newForwarder("none"), "10.0.0.2", 1000, delay)
			if took := time.Since(start); failed > 0 || took > delay+2*time.Second {
				t.Errorf("with answers after %s, %d queries failed, and all took %s", delay, failed, took)
			}
			if delay < time.Second && peak > dnsmasqLimit {
				t.Errorf("a quick server had %d queries at a time", peak)
			}
		})
	}
}

func TestSlowAnswerArrives(t *testing.T) {
	t.Parallel()
	conn, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, req *dns.Msg) {
		m, _ := scriptedQuery(t.Context(), "NOERROR 4s")
		_ = w.WriteMsg(m.SetReply(req))
	})}
	served := make(chan error)
	go func() { served <- server.ActivateAndServe() }()
	if _, err := exchangeFrom(t.Context(), "", new(dns.Msg).SetQuestion("slow.test.", dns.TypeA), conn.LocalAddr().String()); err != nil {
		t.Error(err)
	}
	if err := errors.Join(server.Shutdown(), <-served); err != nil {
		t.Error(err)
	}
}

func TestFloodDelaysNoOtherClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newForwarder("none")
		ctx, stop := context.WithCancel(t.Context())
		var floods sync.WaitGroup
		for _, client := range []string{"10.0.0.2", "10.0.0.3"} {
			floods.Go(func() { forwardBurst(ctx, f, client, maxPending, time.Hour) })
		}
		synctest.Wait()
		if _, err := f.queues.enter(ctx, netip.MustParseAddr("10.0.0.2")); !errors.Is(err, errBusy) {
			t.Errorf("a query beyond the limit got %v", err)
		}
		start := time.Now()
		if failed, _ := forwardBurst(ctx, f, "10.0.0.4", 2, time.Millisecond); failed > 0 || time.Since(start) != time.Millisecond {
			t.Errorf("%d queries of another client failed, after %s", failed, time.Since(start))
		}
		stop()
		floods.Wait()
		if len(f.queues.byClient) > 0 {
			t.Errorf("%d queues remain", len(f.queues.byClient))
		}
	})
}
