package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/keeper/lease"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cmd/internal/supervisor"
)

// open acquires everything the agent needs. Steps that only validate come first, so that a mistake
// in a flag leaves the machine unchanged and does not use up a join token.
func (d *daemon) open(ctx context.Context) error {
	for _, step := range []func(context.Context) error{
		d.loadSettings,
		d.loadMetricsToken,
		d.lockInstance,
		d.openSources,
		d.openUI,
		d.openMetrics,
		d.openIdentity,
		d.openStorage,
		d.refuseClone,
		d.openNetwork,
		d.openRuntime,
		d.importPreloaded,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	d.recordListenFault()
	return nil
}

func (d *daemon) closeLater(c io.Closer) { d.closers = append(d.closers, func() { c.Close() }) }

// loadSettings reads the initial source and the policy. It has no side effects.
func (d *daemon) loadSettings(ctx context.Context) (err error) {
	if d.config.Initial, err = d.opts.initial(); err != nil {
		return err
	}
	if d.config.Harden, err = d.opts.hardening(); err != nil {
		return err
	}
	d.config.OwnPolicy, d.config.PolicyDir = d.opts.policyDir != "", d.opts.policyDirectory()
	d.config.Policy, err = d.opts.policy(ctx)
	return err
}

func (d *daemon) lockInstance(context.Context) error {
	if err := os.MkdirAll(d.opts.dataDir, 0o711); err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}
	unlock, err := lock(filepath.Join(d.opts.dataDir, "lock"))
	if err != nil {
		return err
	}
	d.closers = append(d.closers, unlock)
	if unlock, err = d.opts.alone(); err != nil {
		return err
	}
	d.closers = append(d.closers, unlock)
	return nil
}

func (d *daemon) openSources(ctx context.Context) (err error) {
	if d.sources, err = d.opts.fetch.openSources(d.opts.dataDir, d.opts.cluster, d.opts.plainHTTP, d.log); err != nil {
		return err
	}
	d.webhook, err = d.sources.ListenWebhook(d.opts.hookAddr, d.opts.hookSecret, d.listenerFor(ctx, "--webhook"))
	if err != nil {
		return err
	}
	d.closers = append(d.closers, func() { d.webhook.Close() })
	return nil
}

func (d *daemon) openMetrics(ctx context.Context) (err error) {
	if d.opts.metrics == "" {
		return nil
	}
	if d.metrics, err = d.listenerFor(ctx, "--metrics")(d.opts.metrics); err != nil {
		return fmt.Errorf("--metrics %s: %w; use a free address such as 127.0.0.1:9440", d.opts.metrics, err)
	}
	d.closeLater(d.metrics)
	return nil
}

// openIdentity loads the node's keys and ID. With --join, a new node obtains them from the cluster.
func (d *daemon) openIdentity(ctx context.Context) error {
	o, config := d.opts, &d.config
	at, err := o.addresses()
	if err != nil {
		return err
	}
	nets, err := o.newNetwork(d.log)
	if err != nil {
		return err
	}
	if config.Key, err = seal.LoadKey(filepath.Join(o.dataDir, "node.key")); err != nil {
		return err
	}
	config.PlainHTTP = o.plainHTTP
	config.Record = o.self(config.Key, config.Version)
	config.Record.Addr, config.Record.Port, config.Record.Gossip = at.ip, at.port, at.gossip
	config.Member, config.ID, err = o.member(ctx, at, config.Record, nets, config.Version, d.log)
	if err != nil {
		return err
	}
	d.rememberAddress(at)
	return d.rejoin(ctx, at, nets)
}

func (d *daemon) openStorage(context.Context) (err error) {
	o, config := d.opts, &d.config
	config.Blobs, err = blob.Open(blob.Options{Dir: filepath.Join(o.dataDir, "blobs"), MaxSize: o.fetch.maxBlobSize()})
	if err != nil {
		return err
	}
	d.closeLater(config.Blobs)
	config.Store, err = store.Open(store.Options{
		Dir:     filepath.Join(o.dataDir, "log"),
		ID:      config.ID,
		Address: cmp.Or(config.Record.Port, config.ID),
		Network: config.Member.Link,
		Join:    config.Member.Identity != nil,
		Timing:  raftProfiles[o.raftProfile],
		Logger:  d.log,
	})
	if err != nil {
		return err
	}
	d.closers = append(d.closers, config.Store.Close)
	for _, e := range config.Store.View().Sources.All() {
		if e.Value.Policy && config.OwnPolicy {
			return fmt.Errorf("--policy %s: source %s already holds the policy of this cluster; "+
				"start without --policy, and remove that source if you want to use the directory",
				o.policyDir, e.Value.Name)
		}
	}
	return nil
}

// openNetwork settles the overlay and the address block, which both depend on the stored state.
func (d *daemon) openNetwork(context.Context) (err error) {
	o, config, view := d.opts, &d.config, d.config.Store.View()
	o.adoptOverlay(view)
	if d.nets, err = o.newNetwork(d.log); err != nil {
		return err
	}
	if config.Record.Overlay, err = d.nets.PublicKey(); err != nil {
		return err
	}
	if network.Overlay(o.overlay) == network.WireGuard {
		config.Member.NewOverlayKey = d.nets.RotateKey
	}
	unlock, err := choosing()
	if err != nil {
		return err
	}
	defer unlock()
	if config.Cluster, config.Record, err = o.record(view, d.nets, config.ID, config.Record, config.Member); err != nil {
		return err
	}
	if config.Record.Name != o.name {
		d.log.Warn("ignoring the new node name; a node keeps the name of its first start",
			"name", config.Record.Name, "not_used", o.name)
	}
	return o.tellBlock(config.Record.Block)
}

func (d *daemon) openRuntime(ctx context.Context) (err error) {
	if _, err := supervisor.InitProgram(d.opts.keeper); err != nil {
		d.log.Warn("no static init program found", "err", err, "fix", supervisor.InitFix)
	}
	if d.runtime, err = d.opts.connect(ctx, d.group, d.log); err != nil {
		return err
	}
	d.closeLater(d.runtime)
	if d.config.Leases, err = lease.Open(d.opts.runDir); err == nil {
		err = d.checkRuntime(ctx)
	}
	if err != nil && d.opts.containerdAddress() != d.opts.containerd {
		return fmt.Errorf("%w\nThe private containerd and its containers keep running and are reused at the next "+
			"start. To stop them, run `gitopsd teardown` with the same flags", err)
	}
	return err
}

// checkRuntime refuses to start where tasks could not run safely.
func (d *daemon) checkRuntime(ctx context.Context) error {
	config := d.workerConfig()
	foreign, err := config.Left(ctx)
	if err != nil {
		return err
	}
	if len(foreign) > 0 {
		return fmt.Errorf("this machine has %d containers of another cluster or an earlier membership, which use "+
			"the same volumes and ports; if %s should hold their cluster, mount its disk or correct --data-dir; "+
			"otherwise remove them with `gitopsd teardown` (data is kept), then start again",
			len(foreign), d.opts.dataDir)
	}
	return d.runtime.CheckSnapshotter(ctx)
}
