// Package preflight tests whether a machine can run gitopsd, and names a fix for each problem.
//
// [Inspect] collects [Facts] from the machine and leaves it as it was, apart from kernel modules that
// load on first use. [Evaluate] turns the facts into results and does no I/O. [Verify] tests a deployment.
package preflight

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime/containerd"
	"github.com/gitopsd/gitopsd/cmd/internal/supervisor"
)

// Status is the outcome of a check.
type Status string

// A warning affects some features or setups. With a failure, tasks cannot run.
const (
	OK   Status = "ok"
	Warn Status = "warn"
	Fail Status = "fail"
)

// Result is one finding.
type Result struct {
	Check   string `json:"check"`
	Status  Status `json:"status"`
	Message string `json:"message"`
	Fix     string `json:"fix,omitempty"`
}

const (
	minFreeBytes = 256 << 20
	lowFreeBytes = 2 << 30
	// earliestYear is a year that a correct clock has certainly reached.
	earliestYear = 2025
)

// report collects the results of Evaluate.
type report struct {
	Facts
	check   string
	results []Result
}

func (r *report) add(status Status, message, fix string) {
	r.results = append(r.results, Result{Check: r.check, Status: status, Message: message, Fix: fix})
}

// Evaluate returns the problems of each check, or one OK result for a check without any.
func Evaluate(facts Facts) []Result {
	r := &report{Facts: facts}
	for _, c := range []struct {
		name string
		run  func() (summary string)
	}{
		{"kernel", r.checkKernel},
		{"cgroups", r.checkCgroups},
		{"containerd", r.checkContainerd},
		{"snapshotter", r.checkSnapshotter},
		{"keeper", r.checkKeeper},
		{"firewall", r.checkFirewall},
		{"ports", r.checkPorts},
		{"clock", r.checkClock},
		{"disk", r.checkDisk},
	} {
		r.check = c.name
		before := len(r.results)
		summary := c.run()
		if len(r.results) == before {
			r.add(OK, summary, "")
		}
	}
	return r.results
}

// isOlder reports whether a version such as v1.6.20~ds1 is known to be below major.minor.
func isOlder(version string, major, minor int) bool {
	var have [2]int
	_, err := fmt.Sscanf(strings.TrimPrefix(version, "v"), "%d.%d", &have[0], &have[1])
	return err == nil && slices.Compare(have[:], []int{major, minor}) < 0
}

func (r *report) checkKernel() string {
	if isOlder(r.Kernel, 5, 10) {
		r.add(Warn, "Linux "+r.Kernel+" may lack required features", "upgrade to Linux 5.10 or newer")
	}
	if r.Network.Namespace != nil {
		r.add(Fail, "cannot create a network namespace: "+r.Network.Namespace.Error(),
			"in an LXC guest, enable nesting; otherwise run gitopsd on the host or in a virtual machine")
	}
	missing := r.Network.Missing
	need := func(status Status, module, purpose string) {
		if err := missing[module]; err != nil {
			r.add(status, fmt.Sprintf("%s is not available, but is needed for %s: %v", module, purpose, err),
				"run `modprobe "+module+"`; after a kernel upgrade, reboot first")
		}
	}
	need(Fail, "bridge", "task networks")
	need(Fail, "veth", "task networks")
	need(Fail, "nft_chain_nat", "published ports")
	if r.Overlay != network.WireGuard || !r.HasTUN { // with a TUN device, WireGuard runs in userspace
		need(r.clusterStatus(), string(r.Overlay), "traffic between nodes")
	}
	if !r.HasBridgeFilter {
		r.add(Warn, "br_netfilter is not available, so virtual IPs hide the address of clients on the same node",
			"install kmod and the kernel's extra modules, then run `modprobe br_netfilter`")
	}
	if r.HasAppArmor && !r.Programs["apparmor_parser"] {
		r.add(Warn, "apparmor_parser is missing, so containers run without an AppArmor profile",
			"install the apparmor package")
	}
	return "Linux " + r.Kernel
}

// clusterStatus is the severity of a problem that does not affect a single node.
func (r *report) clusterStatus() Status {
	if r.Clustered {
		return Fail
	}
	return Warn
}

func (r *report) checkCgroups() string {
	if len(r.Controllers) == 0 {
		r.add(Fail, "no cgroup controllers found in /sys/fs/cgroup", "run `mount -t cgroup2 none /sys/fs/cgroup`")
		return ""
	}
	for _, name := range []string{"cpu", "memory", "pids"} {
		if !slices.Contains(r.Controllers, name) {
			r.add(Warn, "the "+name+" controller is disabled, so tasks with that limit cannot start",
				"remove cgroup_disable="+name+" from the kernel command line (Raspberry Pi: add cgroup_enable="+
					name+") and reboot")
		}
	}
	return fmt.Sprintf("v%d with cpu, memory and pids", r.CgroupVersion)
}

func (r *report) checkContainerd() string {
	const install = "install containerd 1.6 or newer and runc (Debian: apt-get install containerd runc)"
	switch {
	case r.Runtime.Err != nil:
		r.add(Fail, r.Runtime.Err.Error(), "see `journalctl -u containerd`, then run `systemctl restart containerd`")
	case isOlder(r.Runtime.Version, 1, 6):
		r.add(Fail, "containerd "+r.Runtime.Version+" is too old", install)
	case r.Runtime.Running:
		if !r.Programs["runc"] { // containerd may have another PATH
			r.add(Warn, "runc is not in PATH", install)
		}
	case r.AwaitedFix != "":
		r.add(Fail, "the containerd at "+r.Containerd+" has this node's images, but is not running", r.AwaitedFix)
	default:
		for _, name := range runtimePrograms {
			if !r.Programs[name] {
				r.add(Fail, "containerd is not running, and "+name+" is not in PATH", install)
				break
			}
		}
		return r.Runtime.Version + " is installed; gitopsd will start a private instance"
	}
	return r.Runtime.Version + " at " + r.Containerd
}

func (r *report) checkSnapshotter() string {
	switch err := r.Runtime.SnapshotterErr; {
	case errors.Is(err, containerd.ErrNotProbed):
		r.add(Warn, r.Snapshotter+": "+err.Error(), "run this check again while gitopsd is running")
	case err != nil:
		r.add(Fail, r.Snapshotter+" does not work: "+err.Error(),
			"put "+r.Runtime.Root+" on ext4 or XFS and use overlayfs, or pass --snapshotter native")
	}
	return r.Snapshotter + " in " + r.Runtime.Root
}

func (r *report) checkKeeper() string {
	if r.InitErr != nil {
		r.add(Warn, r.InitErr.Error(), supervisor.InitFix)
	}
	return r.Keeper
}

func (r *report) checkFirewall() string {
	if r.Network.FirewallErr != nil {
		r.add(Fail, r.Network.FirewallErr.Error(), "run `modprobe nf_tables`, or use a kernel with nftables")
	}
	if chains := r.Network.LockedChains; len(chains) > 0 {
		r.add(Warn, "gitopsd cannot add its rules to "+strings.Join(chains, ", ")+
			", so tasks may have no DNS and no outbound connections", r.Network.LockedFix)
	}
	if chains := r.Network.InputFilters; len(chains) > 0 {
		r.add(Warn, "incoming traffic is filtered by "+strings.Join(chains, ", "),
			"in a cluster, make sure that the other nodes can reach "+r.portList())
	}
	if r.Network.LegacyFilter {
		r.add(Warn, "legacy iptables is in use, and gitopsd cannot add rules to it",
			fmt.Sprintf("if it drops forwarded traffic, run `iptables-legacy -I FORWARD -i %[1]s+ -j ACCEPT; "+
				"iptables-legacy -I FORWARD -o %[1]s+ -j ACCEPT`; if it drops input, accept UDP and TCP port %[2]d "+
				"(DNS) from %[1]s+", r.Network.BridgePrefix, names.ListenPort))
	}
	return "nftables works, and no input chain drops by default"
}

func (r *report) portList() string {
	var list []string
	for _, p := range r.Ports {
		_, number, _ := net.SplitHostPort(p.Address) // checkPorts reports an invalid address
		list = append(list, number+"/"+p.Protocol)
	}
	return strings.Join(list, ", ")
}

func (r *report) checkPorts() string {
	for _, p := range r.Ports {
		err := r.PortErrs[p]
		if err == nil || (r.InUse && errors.Is(err, syscall.EADDRINUSE)) {
			continue
		}
		status := Fail
		if p.ClusterOnly {
			status = r.clusterStatus()
		}
		r.add(status, err.Error(), "free the port (`ss -tulpn` shows its owner), or change "+p.Flag)
	}
	if errors.Is(r.DNSPortErr, syscall.EADDRINUSE) {
		r.add(Warn, fmt.Sprintf("another program listens on port %d; if it does so on all addresses, tasks have no DNS",
			names.ListenPort), "free the port (`ss -tulpn` shows its owner)")
	}
	if r.InUse {
		return "conflicts not tested, because this instance may hold " + r.portList() + " itself"
	}
	return r.portList() + " are free"
}

func (r *report) checkClock() string {
	const fix = "enable time synchronization: install systemd-timesyncd or chrony"
	switch {
	case r.Now.Year() < earliestYear:
		r.add(Fail, "the date is "+r.Now.Format(time.DateOnly)+", so certificates will be rejected", fix)
	case !r.ClockSynced:
		r.add(Warn, "not synchronized; certificates and schedules depend on the clock", fix)
	}
	return "synchronized"
}

func (r *report) checkDisk() string {
	const move = "move the directory to another disk (see --data-dir)"
	var summary []string
	for _, d := range r.Disks {
		free := fmt.Sprintf("%.1f GiB free for %s", float64(d.Free)/(1<<30), d.Path)
		summary = append(summary, free)
		switch {
		case d.Err != nil:
			r.add(Fail, "cannot write to "+d.Path+": "+d.Err.Error(), "make the disk writable, or "+move)
		case d.Free < minFreeBytes:
			r.add(Fail, "only "+free, "free at least 2 GiB, or "+move)
		case d.InMemory:
			r.add(Warn, d.Path+" is on tmpfs and will be lost at reboot", move)
		case d.Free < lowFreeBytes:
			r.add(Warn, "only "+free, "free at least 2 GiB, or "+move)
		}
	}
	return strings.Join(summary, ", ")
}
