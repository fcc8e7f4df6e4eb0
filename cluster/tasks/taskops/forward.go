package taskops

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/network"
)

const dialTimeout = 10 * time.Second

func (h handlers) forwardPort(ctx context.Context, r api.Reader, req api.ForwardRequest) (api.Transfer, error) {
	if req.Port == 0 {
		return nil, api.Invalidf("port-forward needs a port from 1 to 65535")
	}
	remote, pid, err := h.locate(ctx, r, req.TaskAccess, fmt.Sprintf("port-forward to port %d", req.Port))
	if remote != nil || err != nil {
		return relay(api.ForwardPort, remote, req), err
	}
	return func(ctx context.Context, in io.Reader, out io.Writer) error {
		conn, err := h.dial(ctx, pid, req)
		if err != nil {
			return err
		}
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		go func() {
			if _, err := io.Copy(conn, in); err == nil {
				_ = conn.CloseWrite() // the other direction reports a broken connection
			}
		}()
		_, err = io.Copy(out, conn)
		return err
	}, nil
}

// dial tries the task's loopback addresses, then its others.
func (h handlers) dial(ctx context.Context, pid int, req api.ForwardRequest) (conn *net.TCPConn, err error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	task, _ := h.View().Tasks.Get(req.Task)
	for _, text := range append([]string{"127.0.0.1", "::1"}, slices.Sorted(maps.Values(task.Value.Addrs))...) {
		addr, _ := netip.ParseAddr(text)
		if conn, err = network.DialFrom(ctx, pid, netip.AddrPortFrom(addr, req.Port)); err == nil {
			return conn, nil
		}
	}
	return nil, fmt.Errorf("%s is not listening on TCP port %d: %w", req.Task, req.Port, err)
}
