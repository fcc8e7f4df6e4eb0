package main

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/member/membership"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/network/address"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// self is what this machine says of itself.
func (o *options) self(key *seal.Key, version string) state.Node {
	n := state.Node{
		Name: o.name, Platform: runtime.GOOS + "/" + runtime.GOARCH, CPU: manifest.CPU(runtime.NumCPU()) * 1e9, DataRoot: o.dataRoot(),
		Version: version, Format: state.Format, SealKey: key.Public(), Role: state.RoleServer, EngineLabels: o.engineLabels, Generic: o.generic,
	}
	if host, err := os.Hostname(); err == nil && host != o.name {
		n.Hostname = host
	}
	if boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id"); err == nil {
		n.Boot = strings.TrimSpace(string(boot))
	}
	if stop, err := os.ReadFile(o.lastStopFile()); err == nil { // earlier reports are as stale as after a reboot
		n.Boot += "+" + string(stop)
	}
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err == nil {
		n.Memory = manifest.Bytes(info.Totalram * uint64(info.Unit))
	}
	return n
}

// record describes the cluster and this node: as the log has them, or new. A node that joined gets its block with the log.
func (o *options) record(v *state.View, nets *network.Manager, id string, n state.Node, member *membership.Member) (state.Cluster, state.Node, error) {
	n.Addresses = localAddresses()
	cl, known := v.Clusters.Get("cluster")
	if !known {
		b := make([]byte, 8)
		_, _ = rand.Read(b)
		cl.Value = state.Cluster{ID: "c-" + hex.EncodeToString(b), Pool: o.pool}
	}
	if used := cl.Value.Overlay; known && used != "" && used != o.overlayName() {
		return cl.Value, n, fmt.Errorf("the cluster's overlay is %s; omit --overlay and --overlay-port", used)
	}
	cl.Value.Overlay = o.overlayName()
	if was, ok := v.Nodes.Get(id); ok {
		n.Block, n.Role = was.Value.Block, was.Value.Role
		host := cmp.Or(n.Hostname, n.Name)
		n.Name, n.Hostname = was.Value.Name, host
		if host == n.Name {
			n.Hostname = ""
		}
		return cl.Value, n, nil
	}
	if member.Identity != nil {
		p := member.Identity.Peer()
		cl.Value.ID, n.Role = p.Cluster, state.Role(p.Role)
		return cl.Value, n, nil
	}
	var pool []netip.Prefix
	for _, s := range cl.Value.Pool {
		p, err := netip.ParsePrefix(s)
		if err != nil {
			return cl.Value, n, fmt.Errorf("--pool %s: %w", s, err)
		}
		pool = append(pool, p)
	}
	taken, err := nets.HostPrefixes()
	if err != nil {
		return cl.Value, n, err
	}
	if !known && slices.Equal(o.pool, defaultPool) {
		cl.Value.VIPRange = address.FirstVIPRange(taken)
	}
	taken = append(taken, o.otherBlocks()...)
	for _, e := range v.Networks.All() {
		if p, err := netip.ParsePrefix(e.Value.Subnet); err == nil {
			taken = append(taken, p)
		}
	}
	for _, e := range v.Nodes.All() { // of a cluster that was restored
		if p, err := netip.ParsePrefix(e.Value.Block); err == nil {
			taken = append(taken, p)
		}
	}
	pick := network.PickBlock
	if v.Nodes.Len() > 0 {
		pick = pickLastBlock
	}
	block, err := pick(pool, taken, o.bits)
	if err != nil {
		return cl.Value, n, fmt.Errorf("allocate the node's address block: %w", err)
	}
	n.Block = block.String()
	return cl.Value, n, nil
}

// overlayName is the overlay as the log has it: all nodes must have the same.
func (o *options) overlayName() string { return fmt.Sprintf(overlayFormat, o.overlay, o.overlayPort) }

// overlayFormat is how the Raft log stores the overlay's kind and port.
const overlayFormat = "%s on port %d"

// adoptOverlay takes the overlay settings that no flag gave from the cluster's state.
func (o *options) adoptOverlay(v *state.View) {
	stored, _ := v.Clusters.Get("cluster")
	var kind string
	var port uint16
	if _, err := fmt.Sscanf(stored.Value.Overlay, overlayFormat, &kind, &port); err != nil {
		return // a new cluster, or one created before overlays were recorded
	}
	if !o.overlayGiven {
		o.overlay = kind
	}
	if !o.overlayPortGiven {
		o.overlayPort = port
	}
}

// pickLastBlock returns the last free block of the first pool range that has one. A restored server
// uses it, because the first free block may belong to a node that joined after the backup.
func pickLastBlock(pool, taken []netip.Prefix, bits int) (netip.Prefix, error) {
	block, err := network.PickBlock(pool, taken, bits)
	if err != nil {
		return block, err
	}
	// Bisect: move into the upper half of the enclosing range whenever that half has a free block.
	for bit := pool[slices.IndexFunc(pool, block.Overlaps)].Bits(); bit < bits; bit++ {
		start := block.Addr().As4()
		start[bit/8] |= 0x80 >> (bit % 8)
		upper := netip.PrefixFrom(netip.AddrFrom4(start), bit+1).Masked()
		if later, err := network.PickBlock([]netip.Prefix{upper}, taken, bits); err == nil {
			block = later
		}
	}
	return block, nil
}

// localAddresses returns the addresses of this machine's first interfaces, which are the physical ones.
func localAddresses() (all []string) {
	const limit = 16
	addrs, _ := net.InterfaceAddrs() // without them, only a port shows that an upstream is on this machine
	for _, addr := range addrs {
		if prefix, err := netip.ParsePrefix(addr.String()); err == nil && prefix.Addr().IsGlobalUnicast() {
			all = append(all, prefix.Addr().String())
		}
	}
	return all[:min(len(all), limit)]
}
