// Command gitops-ingress is the HTTP proxy that serves a cluster's routes. gitopsd starts it on each
// node when the first route is deployed. It runs without privileges and outlives the agent.
package main

import (
	"log/slog"
	"os"

	"github.com/gitopsd/gitopsd/cluster/network/ingress"
)

func main() {
	log := slog.New(slog.NewJSONHandler(os.Stderr, nil))
	if err := ingress.RunProcess(os.Args[1:], log); err != nil {
		log.Error("gitops-ingress failed", "err", err)
		os.Exit(1)
	}
}
