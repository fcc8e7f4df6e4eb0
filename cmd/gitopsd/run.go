package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime/containerd"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/cmd/internal/sources"
	"github.com/gitopsd/gitopsd/cmd/internal/supervisor"
	"github.com/gitopsd/gitopsd/sync/cron"
)

// domain is the search domain of tasks.
const domain = "svc.internal"

// daemon holds the parts of a running gitopsd.
type daemon struct {
	opts    *options
	log     *slog.Logger
	group   *errgroup.Group // everything that runs in the background
	closers []func()        // called in reverse order after group has ended

	config    cluster.Config // filled in by the steps of open
	nets      *network.Manager
	runtime   *containerd.Runtime
	sources   *sources.Sources
	webhook   *sources.Webhook
	ui        *webUI // nil without --ui
	ingressUI ingressUI
	reviews   *sources.Reviews
	server    *api.Server // set after the features are created
	vouchers  *supervisor.CrashHelper
	metrics   net.Listener // nil without --metrics
	// metricsToken is empty without --metrics-token-file.
	metricsToken string

	lateListeners      []*lateListener // those that could not be opened at the start
	hasFallbackAddress bool
}

// lowerOOMScore has the kernel kill the agent after containers, unless it has taken half of the memory. A score that
// the service manager has set stays.
func lowerOOMScore(file string) {
	if score, err := os.ReadFile(file); err == nil && string(score) == "0\n" {
		_ = os.WriteFile(file, []byte("-500"), 0) // an agent in a container may lack the capability
	}
}

// run opens the parts of the agent, wires them together and serves until ctx ends.
func run(ctx context.Context, o *options, version string) error {
	log, err := o.logger()
	if err != nil {
		return err
	}
	lowerOOMScore("/proc/self/oom_score_adj")
	switch err = runDaemon(ctx, o, version, log); {
	case ctx.Err() != nil && errors.Is(err, context.Cause(ctx)):
		return nil
	case ctx.Err() != nil:
	case errors.Is(err, errAddressChanged):
		log.Warn("restarting the agent to announce its new address", "cause", err)
		return restartAgent()
	case errors.Is(err, errOutbid):
		log.Warn("restarting the agent to take its place again", "cause", err)
		return restartAgent()
	}
	return err
}

func runDaemon(ctx context.Context, o *options, version string, log *slog.Logger) error {
	keepHeap(workFor)
	ctx, cancel := context.WithCancel(ctx)
	d := &daemon{opts: o, log: log}
	d.config = cluster.Config{Version: version, Now: time.Now, Calendar: new(cron.Calendar), Logger: log}
	d.group, ctx = errgroup.WithContext(ctx)
	ended := make(chan error, 1)
	go func() { ended <- d.openAndServe(ctx, cancel) }()
	return awaitExit(ctx, ended, log)
}

// exitTimeout is how long the parts of the agent may take to end.
const exitTimeout = 20 * time.Second

// awaitExit returns the agent's result. Nothing interrupts a call into a mount that hangs, so it gives up some time after
// ctx has ended. The locks then stay held until the process ends.
func awaitExit(ctx context.Context, ended <-chan error, log *slog.Logger) error {
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-ended:
		return err
	case <-time.After(exitTimeout):
	}
	log.Warn("exiting although a part of the agent is still busy; a mount may hang", "after", exitTimeout.String())
	return context.Cause(ctx)
}

func (d *daemon) openAndServe(ctx context.Context, cancel context.CancelFunc) error {
	defer func() {
		cancel()
		_ = d.group.Wait() // open or serve has returned the cause
		for _, release := range slices.Backward(d.closers) {
			release()
		}
	}()
	if err := d.open(ctx); err != nil {
		return err
	}
	node, server := d.wire()
	return d.serve(ctx, node, server)
}

func (d *daemon) workerConfig() worker.Config {
	address := d.config.Record.Addr
	if ip, _ := netip.ParseAddr(address); ip.IsLoopback() { // a task would reach itself
		address = ""
	}
	return worker.Config{
		Address:      address,
		Node:         d.config.ID,
		Cluster:      d.config.Cluster.ID,
		Runtime:      d.runtime,
		Images:       d.runtime,
		Inspector:    d.runtime,
		Network:      d.nets,
		DataRoot:     d.config.Record.DataRoot,
		RunDir:       d.opts.runDir,
		ProcDir:      "/proc",
		LogDir:       filepath.Join(d.opts.dataDir, "logs"),
		CgroupParent: "/" + d.opts.namespace(),
		PluginDir:    d.opts.pluginDir,
		Domain:       domain,
		Logger:       d.log,
	}
}

// wire connects the opened parts. It starts nothing.
func (d *daemon) wire() (*cluster.Node, *api.Server) {
	d.vouchers = supervisor.NewCrashHelper(d.opts.vouchKeeper(d.log), d.opts.restartGrace)
	d.config.Member.Standby = d.vouchers
	d.config.Member.GossipTiming = gossip.TimingFor(d.opts.failureTimeout)
	d.reviews = sources.NewReviews(d.sources, d.config.Store.View)
	d.config.Sources, d.config.Images = d.reviews, d.runtime
	d.webhook.SetReviews(d.reviews)
	d.ingressUI.daemon = d
	node := cluster.New(d.config, d.workerConfig())
	node.Add(d.features(node)...)
	served := node.API()
	served.Socket, served.Rendered = d.opts.socket, d.reviews.Rendered
	server := api.NewServer(served)
	d.server = server
	node.ServeBy(server.Serve)
	d.runtime.UseLogins(node.Host().Secrets.Login)
	d.runtime.UseScopedLogins(node.Host().Secrets.ScopedLogin)
	d.webhook.SetNode(node, func() bool { _, leads := d.config.Store.Leading(); return leads })
	return node, server
}

// serve runs all parts until ctx ends or one of them fails.
func (d *daemon) serve(ctx context.Context, node *cluster.Node, server *api.Server) error {
	d.log.Info("starting gitopsd", "version", d.config.Version, "node", d.config.ID,
		"name", d.config.Record.Name, "data", d.opts.dataDir, "block", d.config.Record.Block)
	parts := []func(context.Context) error{node.Run, server.Run, d.webhook.Run, d.vouchers.Run, d.serveUI, d.watchIncarnation}
	for _, keeper := range d.opts.lastingKeepers(d.nets, d.log) {
		parts = append(parts, keeper.Run)
	}
	parts = append(parts, d.watchAddress)
	if d.metrics != nil {
		parts = append(parts, d.serveMetrics)
	}
	for _, part := range parts {
		d.group.Go(func() error { return part(ctx) })
	}
	return d.group.Wait()
}
