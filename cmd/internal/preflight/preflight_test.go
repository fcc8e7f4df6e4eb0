package preflight

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime/containerd"
)

func TestEveryProblemNamesAFix(t *testing.T) {
	port := Port{Protocol: "tcp", Address: ":7440", Flag: "--bind", ClusterOnly: true}
	broken := errors.New("broken")
	for i, c := range []struct {
		change func(*Facts)
		want   string // pattern for "check status: fix" of all problems
	}{
		{func(*Facts) {}, ""},
		{func(f *Facts) { f.Kernel = "5.4.0-1" }, "kernel warn: .*5.10.*"},
		{func(f *Facts) { f.Network.Namespace = broken }, "kernel fail: .*host.*"},
		{func(f *Facts) { f.Network.Missing["veth"] = broken }, "kernel fail: .*modprobe veth.*"},
		{func(f *Facts) { f.Network.Missing["wireguard"] = broken }, "kernel warn: .*modprobe wireguard.*"},
		{func(f *Facts) { f.Network.Missing["wireguard"], f.HasTUN = broken, true }, ""},
		{func(f *Facts) { f.HasBridgeFilter = false }, "kernel warn: .*br_netfilter.*"},
		{func(f *Facts) { f.HasAppArmor = true }, "kernel warn: .*apparmor.*"},
		{func(f *Facts) { f.Controllers = nil }, "cgroups fail: .*mount.*"},
		{func(f *Facts) { f.Controllers = []string{"cpu", "pids"} }, "cgroups warn: .*cgroup_enable=memory.*"},
		{func(f *Facts) { f.Runtime.Version = "v1.4.13" }, "containerd fail: install.*"},
		{func(f *Facts) { f.Runtime.Version = "v2.0.0" }, ""},
		{func(f *Facts) { f.Runtime.Running = false }, "containerd fail: install.*"},
		{func(f *Facts) { f.Runtime.Err = broken }, "containerd fail: .*restart.*"},
		{func(f *Facts) { f.Runtime.SnapshotterErr = broken }, "snapshotter fail: .*--snapshotter native"},
		{func(f *Facts) { f.InitErr = broken }, "keeper warn: .*CGO_ENABLED=0 and -buildmode=exe"},
		{func(f *Facts) { f.Network.InputFilters = []string{"ip filter INPUT"} }, "firewall warn: .*7440/tcp"},
		{func(f *Facts) { f.Network.LockedChains, f.Network.LockedFix = []string{"a"}, "open" }, "firewall warn: open"},
		{func(f *Facts) { f.Network.LegacyFilter = true }, "firewall warn: .*iptables-legacy.*"},
		{func(f *Facts) { f.PortErrs[port] = syscall.EADDRINUSE }, "ports warn: .*--bind"},
		{func(f *Facts) { f.PortErrs[port], f.Clustered = syscall.EADDRINUSE, true }, "ports fail: .*--bind"},
		{func(f *Facts) { f.PortErrs[port], f.InUse = syscall.EADDRINUSE, true }, ""},
		{func(f *Facts) { f.DNSPortErr = syscall.EADDRINUSE }, "ports warn: free the port.*"},
		{func(f *Facts) { f.Now = time.Unix(0, 0) }, "clock fail: .*chrony"},
		{func(f *Facts) { f.ClockSynced = false }, "clock warn: .*chrony"},
		{func(f *Facts) { f.Disks[0].Free = 1 << 20 }, "disk fail: free.*"},
		{func(f *Facts) { f.Disks[0].Free = 1 << 30 }, "disk warn: free.*"},
		{func(f *Facts) { f.Disks[0].InMemory = true }, "disk warn: move.*"},
		{func(f *Facts) { f.Disks[0] = inspectDisk("/dev/null/data") }, "disk fail: .*writable.*"},
	} {
		facts := Facts{
			Config:          Config{Overlay: network.WireGuard, Ports: []Port{port}},
			Kernel:          "6.1.0-18-amd64",
			HasBridgeFilter: true,
			Controllers:     []string{"cpu", "memory", "pids"},
			Programs:        map[string]bool{"runc": true},
			Network:         network.HostSupport{Missing: map[string]error{}},
			Runtime:         containerd.HostSupport{Running: true, Version: "1.6.20~ds1"},
			PortErrs:        map[Port]error{},
			Now:             time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
			ClockSynced:     true,
			Disks:           []Disk{{Free: 1 << 40}},
		}
		c.change(&facts)
		var problems []string
		for _, r := range Evaluate(facts) {
			if r.Status != OK {
				problems = append(problems, fmt.Sprintf("%s %s: %s", r.Check, r.Status, r.Fix))
			}
		}
		if got := strings.Join(problems, "\n"); !regexp.MustCompile("^" + c.want + "$").MatchString(got) {
			t.Errorf("case %d: got %q, want %q", i, got, c.want)
		}
	}
}

func TestInspectCgroups(t *testing.T) {
	for want, root := range map[string]fstest.MapFS{
		"1 [cpu cpuacct pids]": {"cpu,cpuacct/cgroup.procs": {}, "pids/cgroup.procs": {}},
		"2 [cpu io]":           {"cgroup.controllers": {Data: []byte("cpu io\n")}},
	} {
		if got := fmt.Sprint(inspectCgroups(root)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
