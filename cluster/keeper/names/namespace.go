package names

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
)

// This file acts in a client's network namespace, so that its routes and firewall apply.

// DockerResolver is the address of Docker's embedded DNS server. In a task, it leads to this server.
var DockerResolver = netip.AddrFrom4([4]byte{127, 0, 0, 11})

// exchange queries one upstream server for a client, which may be nil. A server that only the node can reach, such
// as one on its loopback, is queried from the node, unless that could bypass the task's own firewall.
func (c *Client) exchange(ctx context.Context, req *dns.Msg, server string) (*dns.Msg, error) {
	if c == nil || len(c.Resolvers) == 0 || c.Namespace == "" {
		return exchangeFrom(ctx, "", req, server)
	}
	m, err := exchangeFrom(ctx, c.Namespace, req, server)
	at, _ := netip.ParseAddrPort(server)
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
	// Connecting a UDP socket selects a route and sends nothing.
	conn, err := openIn(c.Namespace, func() (*net.UDPConn, error) {
		return net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(vip, 9)))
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
