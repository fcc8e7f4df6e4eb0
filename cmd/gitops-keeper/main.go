// Command gitops-keeper is the small program beside the agent for what must outlive it. The agent and containerd start it; nobody calls it
// by hand.
//
//	gitops-keeper init [-stdin] -- COMMAND   be a container's init process: pass signals on, reap orphans
//	gitops-keeper exec [-stdin] -- COMMAND   open a standard input that never ends, then become the command
//	gitops-keeper checks 1                   run the health checks of a container, as its agent asks
//	gitops-keeper logs DIR                   write the logs of this node's containers; ends when DIR goes
//	gitops-keeper sockets DIR                keep the tasks' Docker API sockets open while the agent restarts
//	gitops-keeper names FILE                 answer the names that tasks on this node ask for
//	gitops-keeper tunnel FILE                encrypt what goes to other nodes, where the kernel can't; ends when FILE goes
//	gitops-keeper lease FILE                 kill exclusive tasks whose leases are over; ends when FILE goes
//	gitops-keeper vouch PIDFILE              report the machine as up when standard input ends; PIDFILE only identifies the process
//	gitops-keeper trial ADDRESS              serve or connect, in the containers of gitopsd check
//
// One `init` runs in each container that asks for it, so it must be small: see package sidecar.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/fdstore"
	"github.com/gitopsd/gitopsd/cluster/keeper/lease"
	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/cluster/keeper/tunnel"
	"github.com/gitopsd/gitopsd/cluster/keeper/vouch"
	"github.com/gitopsd/gitopsd/cmd/gitops-keeper/sidecar"
)

const usage = "usage: gitops-keeper init [-stdin] -- COMMAND… | exec [-stdin] -- COMMAND… | logs DIR | sockets DIR | names FILE | tunnel FILE | lease FILE | vouch PIDFILE"

// tunnelMemory is a soft limit in bytes. It must exceed the buffers of a full TCP window, or the
// collector runs constantly. The tunnel releases them after a burst.
const tunnelMemory = 512 << 20

// tunnelRelease is how often it does so while its heap is large.
const tunnelRelease = 15 * time.Second

func main() {
	sidecar.Dispatch()
	if len(os.Args) != 3 || !slices.Contains([]string{"logs", "sockets", "names", "tunnel", "lease", "vouch", "trial"}, os.Args[1]) {
		fmt.Fprintln(os.Stderr, usage)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	if os.Args[1] == "trial" {
		if err := trial(ctx, os.Args[2]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	logger := slog.New(slog.NewTextHandler(os.Stderr, nil))
	// Without their keepers, containers wait when they write, and exclusive tasks have no end: be the last to go when memory runs out. Without the right to do this, go on.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("-999"), 0)
	var err error
	switch os.Args[1] {
	case "logs":
		err = tasklog.Keep(ctx, os.Args[2], logger)
	case "sockets":
		err = fdstore.Serve(ctx, os.Args[2])
	case "tunnel":
		debug.SetMemoryLimit(tunnelMemory)
		tunnel.ReleaseBuffers(tunnelRelease)
		err = tunnel.Serve(ctx, os.Args[2], logger)
	case "lease":
		err = lease.Serve(ctx, os.Args[2], logger)
	case "vouch":
		stop() // there is nothing to clean up, so a signal may end the blocking read
		err = vouch.Serve(context.Background(), os.Stdin, logger)
	default:
		err = names.Serve(ctx, names.Config{Path: os.Args[2], Log: logger})
	}
	stop()
	if err != nil {
		logger.Error("gitops-keeper failed", "work", os.Args[1], "error", err)
		os.Exit(1)
	}
}
