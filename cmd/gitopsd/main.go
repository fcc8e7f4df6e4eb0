// Command gitopsd is the agent of one machine: it follows Git, decides, and runs containers.
//
// command.go and flags.go define the command line. open.go acquires the agent's resources, and run.go
// wires the adapters (Git and Compose, containerd, the network) to package cluster and serves until a
// signal arrives. Containers, DNS and published ports keep working after the agent exits.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/gitopsd/gitopsd/cmd/internal/buildinfo"
)

// version is set by the build.
var version = "dev"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := command(buildinfo.Version(version)).ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(withPriorities(os.Stderr), "gitopsd: "+err.Error())
		os.Exit(1)
	}
}
