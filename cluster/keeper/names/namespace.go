package names

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
)

// This file acts in a client's network namespace, so that its routes and firewall apply.

// DockerResolver is the address of Docker's embedded DNS server. In a task, it leads to this server.
var DockerResolver = netip.AddrFrom4([4]byte{127, 0, 0, 11})

// exchange queries one upstream server for a client, which may be nil. A server that only the node can reach, such
// as one on its loopback, is queried from the node, unless that could bypass the task's own firewall.
func (c *Client) exchange(ctx context.Context, req *dns.Msg, server string, isGateway func(netip.Addr) bool) (*dns.Msg, error) {
	if c == nil || c.Namespace == "" || len(c.Resolvers) == 0 && c.Lookups == LookupsOfNode {
		return exchangeFrom(ctx, "", req, server)
	}
	at, _ := netip.ParseAddrPort(server)
	if len(c.Resolvers) == 0 {
		needsNode := at.Addr().IsLoopback() || at.Addr().Is6() // such a task has no IPv6 unless it asks for it
		if (needsNode || c.Lookups == LookupsRouted) && c.hasDefaultRoute(isGateway) {
			return exchangeFrom(ctx, "", req, server)
		}
		if at.Addr().IsLoopback() {
			return nil, fmt.Errorf("the task's own routes cannot reach the node's resolver %s; set `dns:` for its service", server)
		}
	}
	m, err := exchangeFrom(ctx, c.Namespace, req, server)
	isOnNode := at.Addr().IsLoopback() && errors.Is(err, unix.ECONNREFUSED)
	hasNoRoute := errors.Is(err, unix.ENETUNREACH) || errors.Is(err, unix.EADDRNOTAVAIL)
	if c.Routing == RoutingManaged && (isOnNode || hasNoRoute) {
		return exchangeFrom(ctx, "", req, server)
	}
	return m, err
}

// reachesVIP reports whether a client, which may be nil, routes a virtual IP to one of its networks.
func (c *Client) reachesVIP(vip netip.Addr) bool {
	if c == nil || c.Routing != RoutingOwn {
		return c == nil || c.Routing == RoutingManaged
	}
	return c.routesToNetwork(vip)
}

// somePublicAddr stands for the internet in the choice of a route. Nothing is sent to it.
var somePublicAddr = netip.AddrFrom4([4]byte{1, 1, 1, 1})

// hasDefaultRoute reports whether a client still reaches the internet through the gateway of one of its networks.
func (c *Client) hasDefaultRoute(isGateway func(netip.Addr) bool) bool {
	table, err := openIn(c.Namespace, func() ([]byte, error) { return os.ReadFile("/proc/thread-self/net/route") })
	for line := range strings.Lines(string(table)) {
		var link string
		var destination, gateway uint32
		if _, err := fmt.Sscanf(line, "%s %x %x", &link, &destination, &gateway); err == nil && destination == 0 {
			if via, _ := netip.AddrFromSlice(binary.NativeEndian.AppendUint32(nil, gateway)); !isGateway(via) {
				return false
			}
		}
	}
	return err == nil && c.routesToNetwork(somePublicAddr) // which also follows policy routing
}

// routesToNetwork reports whether a client would send to an address through one of its networks.
func (c *Client) routesToNetwork(to netip.Addr) bool {
	// Connecting a UDP socket selects a route and sends nothing.
	conn, err := openIn(c.Namespace, func() (*net.UDPConn, error) {
		return net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
	})
	if err != nil {
		return false
	}
	defer conn.Close()
	return slices.Contains(c.Addrs, addrOf(conn.LocalAddr()))
}

// openIn calls open in the network namespace at path, or in the current one if path is empty. A socket stays in the
// namespace where it was created. open must not create it on another goroutine.
func openIn[T any](path string, open func() (T, error)) (socket T, err error) {
	if path == "" {
		return open()
	}
	target, err := os.Open(path)
	if err != nil {
		return socket, fmt.Errorf("open the task's network namespace: %w", err)
	}
	defer target.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // a thread that cannot return stays locked, and ends with this goroutine
		var home *os.File
		if home, err = os.Open("/proc/thread-self/ns/net"); err != nil {
			return
		}
		defer home.Close()
		if err = unix.Setns(int(target.Fd()), unix.CLONE_NEWNET); err == nil {
			socket, err = open()
		}
		if unix.Setns(int(home.Fd()), unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}
	}()
	<-done
	return socket, err
}
