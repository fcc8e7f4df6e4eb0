package network

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
)

// DialFrom opens a TCP connection from the network namespace of a process.
func DialFrom(ctx context.Context, pid int, to netip.AddrPort) (conn *net.TCPConn, err error) {
	err = inNamespace(fmt.Sprintf("/proc/%d/ns/net", pid), false, func(_, _ *os.File) error {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", to.String())
		conn, _ = c.(*net.TCPConn)
		return err
	})
	return conn, err
}
