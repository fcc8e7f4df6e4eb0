package address

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/traffic/certs"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

// memoryZone holds one host. With err, an update is applied and its response is lost.
type memoryZone struct {
	addrs []netip.Addr
	err   error
}

func (z *memoryZone) Lookup(context.Context, string) (certs.HostRecords, error) {
	return certs.HostRecords{Addrs: z.addrs}, nil
}

func (z *memoryZone) Update(_ context.Context, _ string, add, remove []netip.Addr, _ time.Duration) error {
	z.addrs = without(sorted(slices.Concat(z.addrs, add)), remove)
	return z.err
}

func TestOwnershipOfRecords(t *testing.T) {
	a, b, c := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("192.0.2.3")
	zone, saved := &memoryZone{}, hostStatus{}
	pass := func(isRouted bool, targets []netip.Addr, problem string, want ...netip.Addr) {
		t.Helper()
		status := saved
		save := func() error { saved = status; return nil }
		goal := dnsGoal{Targets: targets, Hosts: map[string]bool{"h": isRouted}}
		if publishHost(t.Context(), zone, "h", goal, &status, save) == nil { // otherwise the leader crashes
			saved = status
		}
		if fmt.Sprint(zone.addrs) != fmt.Sprint(want) || saved.Problem.ID != problem {
			t.Fatalf("the zone has %v with status %+v; want %v and %q", zone.addrs, saved, want, problem)
		}
	}
	zone.err = errors.New("timeout")
	pass(true, []netip.Addr{a}, "", a)
	zone.err = nil
	pass(true, []netip.Addr{b}, "", b)
	pass(true, nil, catalog.DNSRecordNoTarget, b)
	zone.addrs = append(zone.addrs, c) // a user adds the address that becomes a target next
	pass(true, []netip.Addr{a, c}, catalog.DNSRecordConflict, a, c)
	pass(false, nil, "", c)
	pass(true, []netip.Addr{a, c}, catalog.DNSRecordConflict, c)
}
