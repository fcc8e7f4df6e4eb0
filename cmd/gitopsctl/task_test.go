package main

import (
	"slices"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestResolveJoined(t *testing.T) {
	stacks := []status.StackStatus{{Name: "arr", Services: []status.ServiceStatus{
		{Name: "vpn", Joined: []string{"web", "web.1"}}, {Name: "web.2"}, {Name: "webui"},
	}}}
	for target, want := range map[string][2]string{
		"arr/web": {"arr/vpn", "web"}, "arr/web.3.7": {"arr/vpn.3.7", "web"}, "arr/web.1": {"arr/vpn", "web.1"},
		"arr/web.2": {"arr/web.2"}, "arr/webui": {"arr/webui"}, "arr/vpn": {"arr/vpn"}, "other/web": {"other/web"},
	} {
		if resolved, container := resolveJoined(stacks, target); [2]string{resolved, container} != want {
			t.Errorf("%s is %s, container %q; want %q", target, resolved, container, want)
		}
	}
}

func TestPortRangesArePrintedAsRanges(t *testing.T) {
	all := []manifest.Port{{Published: 80, Target: 8080}, {Published: 81, Target: 8080}}
	for port := 49152; port <= 65535; port++ {
		for _, protocol := range []string{"", "udp"} {
			all = append(all, manifest.Port{Published: uint16(port), Target: uint16(port), Protocol: protocol})
		}
	}
	slices.SortFunc(all, manifest.ComparePorts)
	want := "80->8080/tcp 81->8080/tcp 49152-65535->49152-65535/tcp 49152-65535->49152-65535/udp"
	if got := ports(all); got != want {
		t.Errorf("got %.200s, want %s", got, want)
	}
}
