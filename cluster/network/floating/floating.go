// Package floating puts floating addresses on a machine's interfaces, announces them by ARP or NDP, and keeps
// connections alive while an address moves between two machines.
//
// An address is added without a subnet and as deprecated, so the kernel does not choose it as a source address. Its
// valid lifetime is the lease: the kernel removes the address when no agent renews it.
package floating

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/google/renameio/v2"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Loopback is the interface of addresses that the machine accepts without announcing them.
const Loopback = "lo"

// Link is the interface on which a machine can hold an address.
type Link struct {
	Name  string
	Index int
	MAC   net.HardwareAddr
	Own   netip.Addr // the machine's own address there, in the same family; invalid for the loopback
}

// Claim is an address that this agent or an earlier one has added since the machine booted.
type Claim struct {
	Interface string `json:"interface"`
	// Index is the Raft index of the state that assigned the address. An older state cannot revoke it.
	Index uint64 `json:"index"`
}

// Machine manages the floating addresses of one agent. Its methods are safe for concurrent use.
type Machine struct {
	instance, file string

	mu     sync.Mutex
	claims map[netip.Addr]Claim // nil until the file was read
}

// New returns the manager of an agent's addresses. It touches nothing until it is used.
func New(instance, runDir string) *Machine {
	return &Machine{instance: instance, file: filepath.Join(runDir, "floating.json")}
}

// Claims returns the addresses that were added and not released. Their lifetime may have ended.
func (m *Machine) Claims() (map[netip.Addr]Claim, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	err := m.load()
	return maps.Clone(m.claims), err
}

func (m *Machine) load() error {
	if m.claims != nil {
		return nil
	}
	claims := map[netip.Addr]Claim{}
	data, err := os.ReadFile(m.file)
	if err == nil {
		err = json.Unmarshal(data, &claims)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w", m.file, err)
	}
	m.claims = claims
	return nil
}

// setClaim stores a claim, or deletes it if it is zero.
func (m *Machine) setClaim(addr netip.Addr, claim Claim) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.load(); err != nil || m.claims[addr] == claim {
		return err
	}
	next := maps.Clone(m.claims)
	next[addr] = claim
	if claim == (Claim{}) {
		delete(next, addr)
	}
	data, err := json.Marshal(next)
	if err == nil {
		err = renameio.WriteFile(m.file, data, 0o600, renameio.WithTempDir(filepath.Dir(m.file)))
	}
	if err != nil {
		return fmt.Errorf("record floating address %s: %w", addr, err)
	}
	m.claims = next
	return nil
}

func addrOf(a netlink.Addr) netip.Prefix {
	addr, _ := netip.AddrFromSlice(a.IP)
	bits, _ := a.Mask.Size()
	return netip.PrefixFrom(addr.Unmap(), bits)
}

// isFloating reports whether an address has the form that [Machine.Hold] gives it.
func isFloating(a netlink.Addr) bool {
	return addrOf(a).IsSingleIP() && a.Flags&unix.IFA_F_DEPRECATED != 0
}

// listAddrs returns the machine's addresses in the family of addr.
func listAddrs(addr netip.Addr) (all []netlink.Addr, err error) {
	family := netlink.FAMILY_V6
	if addr.Is4() {
		family = netlink.FAMILY_V4
	}
	for range 5 {
		if all, err = netlink.AddrList(nil, family); !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("list the machine's addresses: %w", err)
	}
	return all, nil
}

// Locate returns the interface for an address: the named one, or else the one whose subnet contains the address.
func Locate(addr netip.Addr, name string) (Link, error) {
	all, err := listAddrs(addr)
	if err != nil {
		return Link{}, err
	}
	index := 0
	if name != "" {
		link, err := netlink.LinkByName(name)
		if err != nil {
			return Link{}, fmt.Errorf("interface %s: %w", name, err)
		}
		index = link.Attrs().Index
	}
	var own *netlink.Addr
	for _, a := range all {
		switch subnet := addrOf(a); {
		case isFloating(a):
		case subnet.Addr() == addr:
			return Link{}, errors.New("it is one of the machine's own addresses")
		case isReserved(addr, subnet):
			return Link{}, fmt.Errorf("it is the network or broadcast address of %s", subnet.Masked())
		case own == nil && (a.LinkIndex == index || index == 0 && subnet.Contains(addr)):
			own = &a
		}
	}
	switch {
	case name == Loopback:
		return Link{Name: name, Index: index}, nil
	case own == nil && name == "":
		return Link{}, errors.New("no interface has a subnet that contains it; use --interface or --routed")
	case own == nil:
		return Link{}, fmt.Errorf("interface %s has no address of this family", name)
	}
	link, err := netlink.LinkByIndex(own.LinkIndex)
	if err != nil {
		return Link{}, fmt.Errorf("read interface %d: %w", own.LinkIndex, err)
	}
	attrs := link.Attrs()
	switch {
	case len(attrs.HardwareAddr) != macSize || attrs.RawFlags&unix.IFF_NOARP != 0:
		return Link{}, fmt.Errorf("interface %s is not Ethernet; use --routed", attrs.Name)
	case attrs.RawFlags&unix.IFF_RUNNING == 0:
		return Link{}, fmt.Errorf("interface %s is down", attrs.Name)
	}
	return Link{Name: attrs.Name, Index: attrs.Index, MAC: attrs.HardwareAddr, Own: addrOf(*own).Addr()}, nil
}

// isReserved reports whether addr is the first or last address of an IPv4 subnet.
func isReserved(addr netip.Addr, subnet netip.Prefix) bool {
	isOuter := !subnet.Contains(addr.Prev()) || !subnet.Contains(addr.Next())
	return addr.Is4() && subnet.Bits() < 31 && subnet.Contains(addr) && isOuter
}

// Hold adds an address or renews its lifetime, which is unlimited if zero. It then removes the address from other
// interfaces, so a move between two of them never interrupts it.
func (m *Machine) Hold(addr netip.Addr, claim Claim, lifetime time.Duration) error {
	link, err := netlink.LinkByName(claim.Interface)
	if err != nil {
		return fmt.Errorf("interface %s: %w", claim.Interface, err)
	}
	if err := m.setClaim(addr, claim); err != nil { // first, so that no crash leaves an unrecorded address
		return err
	}
	a := &netlink.Addr{
		IPNet:    &net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(addr.BitLen(), addr.BitLen())},
		ValidLft: int(math.Ceil(lifetime.Seconds())),
	}
	if lifetime == 0 {
		a.ValidLft = math.MaxUint32
	}
	if addr.Is6() { // duplicate address detection would fail during a handover, and delay a failover
		a.Flags = unix.IFA_F_NODAD | unix.IFA_F_NOPREFIXROUTE
	}
	if err := netlink.AddrReplace(link, a); err != nil {
		return fmt.Errorf("add the address to %s: %w", claim.Interface, err)
	}
	return removeExcept(addr, link.Attrs().Index)
}

func removeExcept(addr netip.Addr, keptLink int) error {
	all, err := listAddrs(addr)
	for _, a := range all {
		if !isFloating(a) || addrOf(a).Addr() != addr || a.LinkIndex == keptLink {
			continue
		}
		link := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: a.LinkIndex}}
		if err := netlink.AddrDel(link, &netlink.Addr{IPNet: a.IPNet}); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
			return fmt.Errorf("remove floating address %s: %w", addr, err)
		}
	}
	return err
}

// Release removes an address and the rules of its handover.
func (m *Machine) Release(addr netip.Addr) error {
	removeErr := removeExcept(addr, 0)
	handoverErr := m.EndHandover(addr)
	if err := errors.Join(removeErr, handoverErr); err != nil {
		return err
	}
	return m.setClaim(addr, Claim{})
}

// ReleaseAll releases every claimed address.
func (m *Machine) ReleaseAll() error {
	claims, err := m.Claims()
	for addr := range claims {
		releaseErr := m.Release(addr)
		err = errors.Join(err, releaseErr)
	}
	return err
}
