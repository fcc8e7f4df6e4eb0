package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const addressCheckInterval = 5 * time.Second

// errAddressChanged ends the agent so that it starts again. A node announces its address only at its start.
var errAddressChanged = errors.New("the address of this machine has changed")

// watchAddress returns errAddressChanged once it has found the same replacement twice in a row.
func (d *daemon) watchAddress(ctx context.Context) error {
	changed := make(chan struct{}, 1)
	var isUnwatched atomic.Bool
	wake := func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	d.group.Go(func() error {
		isUnwatched.Store(d.nets.WatchLinks(ctx, wake) != nil) // the worker logs the cause
		wake()
		return nil
	})
	var previous string
	work := control.Periodic{
		Name: "own-address", Interval: 10 * time.Minute, Event: func() <-chan struct{} { return changed },
		Delay: addressCheckInterval, Pause: addressCheckInterval,
	}
	return work.Run(ctx, func(context.Context, *state.View) (interval time.Duration, _ error) {
		next := d.replacementAddress()
		if next != "" && next == previous {
			return 0, fmt.Errorf("%w to %s", errAddressChanged, next)
		}
		previous = next
		if next != "" || isUnwatched.Load() {
			interval = addressCheckInterval
		}
		return interval, nil
	})
}

// replacementAddress returns the address to announce if the machine has lost the announced one, or if that was only a
// fallback. Otherwise it returns "".
func (d *daemon) replacementAddress() string {
	announced, _ := netip.ParseAddr(d.config.Record.Addr) // invalid if the machine had none
	if d.opts.advertise != "" || isLocalAddress(announced) && !d.hasFallbackAddress {
		return ""
	}
	at, _ := d.opts.addresses() // the flags were validated at the start
	next, err := netip.ParseAddr(at.ip)
	if err != nil || next == announced {
		return ""
	}
	endsFallback := d.hasFallbackAddress && !at.isFallback
	replacesLost := !isLocalAddress(announced) && next.Is4() == announced.Is4() // other nodes use only one IP family
	if !announced.IsValid() || endsFallback || replacesLost {
		return at.ip
	}
	return ""
}

// addressFile holds the last announced address that was no fallback.
func (o *options) addressFile() string { return filepath.Join(o.dataDir, "address") }

func (d *daemon) rememberAddress(at addresses) {
	d.hasFallbackAddress = at.isFallback
	if at.ip == "" || at.isFallback {
		return
	}
	if err := replaceFile(d.opts.addressFile(), []byte(at.ip)); err != nil { // a full disk must not prevent a start
		d.log.Warn("failed to save the node's address", "err", err)
	}
}

// findAddress returns the address to announce without flags. It is invalid if the machine has none.
func (o *options) findAddress() (address netip.Addr, isFallback bool) {
	found, err := network.OwnAddress()
	if err != nil {
		return netip.Addr{}, false
	}
	text, _ := os.ReadFile(o.addressFile()) // a first start has none
	previous, _ := netip.ParseAddr(string(text))
	isUsual := hasDefaultRoute(found) && found.Is4() == previous.Is4()
	switch {
	case isUsual, !previous.IsGlobalUnicast():
		return found, false
	case isLocalAddress(previous):
		return previous, false
	}
	return found, true
}

// hasDefaultRoute reports whether the IP family of an address has a route to the internet. It sends nothing.
func hasDefaultRoute(family netip.Addr) bool {
	target := netip.MustParseAddrPort("[2001:db8::1]:9") // both are reserved for documentation
	if family.Is4() {
		target = netip.MustParseAddrPort("192.0.2.1:9")
	}
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(target))
	return err == nil && c.Close() == nil
}

// isLocalAddress reports whether an interface has an address. It assumes so if they cannot be listed.
func isLocalAddress(address netip.Addr) bool {
	local, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(local, func(a net.Addr) bool {
		prefix, ok := a.(*net.IPNet)
		return ok && prefix.IP.Equal(address.AsSlice())
	})
}

// restartAgent replaces the process with a new agent, which needs no service manager. Containers keep running.
func restartAgent() error {
	program, err := os.Executable()
	if err == nil {
		err = syscall.Exec(program, os.Args, os.Environ())
	}
	return fmt.Errorf("restart the agent: %w", err)
}
