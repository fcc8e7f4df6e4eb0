package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster/api"
)

// portForwarder relays local connections to a task.
type portForwarder struct {
	*cli
	target, address string
	printing        sync.Mutex
}

func (c *cli) portForwardCmd() *cobra.Command {
	f := &portForwarder{cli: c}
	cmd := &cobra.Command{
		Use:   "port-forward TASK [LOCAL:]PORT…",
		Short: "Forward local TCP ports to a task",
		Long: `Listen on this machine and forward each connection to a task, until interrupted. The port need not
be published. Write :PORT to pick a free local port. The task is looked up for each connection, so
forwarding to a service continues after a rollout.

` + taskHelp + `

Exit codes: 0 when --timeout is over, 2 error, 130 interrupted.`,
		Example:           "  gitopsctl port-forward shop/db 5432\n  gitopsctl port-forward shop/web 8080:80 :9090",
		Args:              cobra.MinimumNArgs(2),
		ValidArgsFunction: c.complete(oneOf(taskNames)),
		RunE: func(cmd *cobra.Command, args []string) error {
			f.target = args[0]
			return cmp.Or(f.run(cmd.Context(), args[1:]), cmd.Context().Err())
		},
	}
	cmd.Flags().StringVar(&f.address, "address", "127.0.0.1", "listen on this local `address`")
	return cmd
}

func parsePortPair(pair string) (local string, remote uint16, err error) {
	local, target, hasLocal := strings.Cut(pair, ":")
	if !hasLocal {
		target = local
	}
	_, localErr := strconv.ParseUint(cmp.Or(local, "0"), 10, 16)
	port, err := strconv.ParseUint(target, 10, 16)
	if localErr != nil || err != nil || port == 0 {
		return "", 0, fmt.Errorf("invalid port %q; use TCP ports from 1 to 65535, as in 5432 or 8080:80", pair)
	}
	return local, uint16(port), nil
}

func (f *portForwarder) run(ctx context.Context, pairs []string) error {
	if _, err := f.findTaskPromptly(ctx, f.target); err != nil {
		return err
	}
	ctx, cancel := f.limit(ctx, 0)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	for _, pair := range pairs {
		local, remote, err := parsePortPair(pair)
		if err != nil {
			return err
		}
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(cmp.Or(f.address, "127.0.0.1"), local))
		if err != nil {
			return fmt.Errorf("%w; choose another local port, or use :%d for a free one", err, remote)
		}
		context.AfterFunc(ctx, func() { l.Close() })
		fmt.Fprintf(f.out, "forwarding %s to %s port %d\n", l.Addr(), f.target, remote)
		group.Go(func() error { return f.accept(ctx, l, remote) })
	}
	if err := f.flush(); err != nil {
		return err
	}
	return group.Wait()
}

func (f *portForwarder) accept(ctx context.Context, l net.Listener, port uint16) error {
	for {
		conn, err := l.Accept()
		switch {
		case err == nil:
			go f.forward(ctx, conn, port)
		case ctx.Err() == nil:
			return err
		default:
			return nil
		}
	}
}

func (f *portForwarder) forward(ctx context.Context, conn net.Conn, port uint16) {
	defer conn.Close()
	task, err := f.findTaskPromptly(ctx, f.target)
	if err == nil {
		req := api.ForwardRequest{TaskAccess: api.TaskAccess{Task: task, Actor: f.actor()}, Port: port}
		err = api.ForwardPort.Run(ctx, f.daemon(), req, conn, conn)
	}
	if err != nil && ctx.Err() == nil {
		f.printing.Lock()
		defer f.printing.Unlock()
		f.note("failed to forward a connection: %v", err)
	}
}
