package taskrun

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/network/reach"
)

// scriptedFlows reports new connections until one time, and an open one until another.
type scriptedFlows struct {
	reach.Balancer
	arriveUntil, openUntil time.Time
	port                   uint16
}

func (s *scriptedFlows) Flows(_ context.Context, addrs ...netip.Addr) ([]network.Flow, error) {
	if time.Now().Before(s.arriveUntil) {
		s.port++
	}
	return []network.Flow{{Client: netip.AddrPortFrom(addrs[0], s.port), Open: time.Now().Before(s.openUntil)}}, nil
}

func TestDrainWaitsForQuiet(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct{ arrive, open, minWait, want time.Duration }{
		"idle":                  {want: s},
		"slow request":          {open: 3 * s, want: 3 * s},
		"pooled connection":     {open: time.Hour, want: drainMax},
		"node with stale rules": {arrive: 8 * s, want: 8 * s},
		"cached DNS answer":     {minWait: 2 * s, want: 2 * s},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			flows := &scriptedFlows{arriveUntil: start.Add(c.arrive), openUntil: start.Add(c.open)}
			err := (&Job{Host: &Host{}}).awaitQuiet(t.Context(), flows, []netip.Addr{netip.MustParseAddr("10.0.0.2")}, s, c.minWait)
			if got := time.Since(start); got != c.want || err != nil {
				t.Errorf("%s: waited %s (%v), want %s", name, got, err, c.want)
			}
		})
	}
}
