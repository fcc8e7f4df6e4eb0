package main

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/network"
)

// Each part of the default pool can serve alone: the others may be covered by a host's routes.
func TestDefaultPool(t *testing.T) {
	for _, part := range defaultPool {
		if _, err := network.PickBlock([]netip.Prefix{netip.MustParsePrefix(part)}, nil, 19); err != nil {
			t.Error(err)
		}
	}
}

func TestDefaultPoolBeginsInDockersRange(t *testing.T) {
	var pool []netip.Prefix
	for _, part := range defaultPool {
		pool = append(pool, netip.MustParsePrefix(part))
	}
	for route, want := range map[string][]string{
		"192.168.1.0/24": {
			"172.16.128.0/19", "172.16.160.0/19", "172.16.192.0/19", "172.16.224.0/19",
			"172.16.0.0/19", "172.16.32.0/19", "172.16.64.0/19", "172.16.96.0/19", "10.210.0.0/19",
		},
		"172.16.0.0/16": {"10.210.0.0/19"},
	} {
		taken := []netip.Prefix{netip.MustParsePrefix(route)}
		var got []string
		for range want {
			block, err := network.PickBlock(pool, taken, 19)
			if err != nil {
				t.Fatal(err)
			}
			taken = append(taken, block)
			got = append(got, block.String())
		}
		if !slices.Equal(got, want) {
			t.Errorf("with a route to %s, the nodes get %v", route, got)
		}
	}
}
