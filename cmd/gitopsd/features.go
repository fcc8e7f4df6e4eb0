package main

import (
	"context"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster"
	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/datasafety"
	"github.com/gitopsd/gitopsd/cluster/data/disklook"
	"github.com/gitopsd/gitopsd/cluster/data/standby"
	"github.com/gitopsd/gitopsd/cluster/data/volumeops"
	"github.com/gitopsd/gitopsd/cluster/data/writtenfiles"
	"github.com/gitopsd/gitopsd/cluster/deploy/builder"
	"github.com/gitopsd/gitopsd/cluster/deploy/diff"
	"github.com/gitopsd/gitopsd/cluster/deploy/localsource"
	"github.com/gitopsd/gitopsd/cluster/deploy/pullrequest"
	"github.com/gitopsd/gitopsd/cluster/deploy/sitecheck"
	"github.com/gitopsd/gitopsd/cluster/deploy/writeback"
	"github.com/gitopsd/gitopsd/cluster/network/floating"
	"github.com/gitopsd/gitopsd/cluster/observe/diskspace"
	"github.com/gitopsd/gitopsd/cluster/observe/logship"
	"github.com/gitopsd/gitopsd/cluster/observe/monitor"
	"github.com/gitopsd/gitopsd/cluster/observe/notify"
	"github.com/gitopsd/gitopsd/cluster/observe/selfcheck"
	"github.com/gitopsd/gitopsd/cluster/observe/teams"
	"github.com/gitopsd/gitopsd/cluster/observe/usage"
	taskidentity "github.com/gitopsd/gitopsd/cluster/secrets/identity"
	"github.com/gitopsd/gitopsd/cluster/secrets/stores"
	"github.com/gitopsd/gitopsd/cluster/secrets/values"
	"github.com/gitopsd/gitopsd/cluster/tasks/adoption"
	"github.com/gitopsd/gitopsd/cluster/tasks/dockerapi"
	"github.com/gitopsd/gitopsd/cluster/tasks/imagepolicy"
	"github.com/gitopsd/gitopsd/cluster/tasks/processwatch"
	"github.com/gitopsd/gitopsd/cluster/tasks/taskops"
	"github.com/gitopsd/gitopsd/cluster/traffic/address"
	"github.com/gitopsd/gitopsd/cluster/traffic/hook"
	"github.com/gitopsd/gitopsd/cluster/traffic/netpolicy"
	"github.com/gitopsd/gitopsd/cluster/traffic/routing"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const letsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

// features returns the optional parts of the agent. Each is idle until it is used.
func (d *daemon) features(node *cluster.Node) []feature.Feature {
	o, host, dirs, sockets := d.opts, node.Host(), d.workerConfig(), d.opts.socketKeeper(d.log)
	inData := func(name string) string { return filepath.Join(o.dataDir, name) }
	describeCommit := func(ctx context.Context, source state.Source, id string) (api.CommitInfo, string) {
		return d.sources.DescribeCommit(ctx, host, source, id)
	}
	metricsAddress := ""
	if d.metrics != nil {
		metricsAddress = d.metrics.Addr().String()
	}
	build := o.buildPaths()
	build.Images, build.Network = d.runtime, d.nets

	return []feature.Feature{
		dockerapi.New(host, dockerapi.Config{
			HostSocket: filepath.Join(o.runDir, "docker.sock"),
			Dir:        sockets.Input,
			Keeper:     sockets,
			Version:    d.config.Version,
			Stats:      func(ctx context.Context, q api.StatsQuery) api.Stats { return monitor.Stats(ctx, host, q) },
		}),
		notify.New(host, o.cluster, notify.Details{Commit: describeCommit, UI: d.publicUI}),
		{Routes: append(api.DashboardRoutes(o.cluster), d.sources.CommitsRoute(host), d.sources.OriginRoute(host),
			d.sources.FilesRoute(host), api.CreateUILink.Handle(d.createUILink))},
		pullrequest.New(host, d.reviews, o.cluster),
		writeback.New(host, d.reviews, d.runtime),
		routing.New(host, node.Meter(), o.ingressSupervisor(), letsEncrypt, &d.ingressUI),
		address.New(host, address.Config{
			Machine:        o.floatingAddresses(),
			CrashGrace:     o.failureTimeout + o.restartGrace,
			FailureTimeout: o.failureTimeout,
			HookState:      hook.State,
		}),
		hook.New(host, hook.Command{Path: o.hookCommand, Log: inData("hook.log")}, notify.PostSigned),
		taskops.New(host),
		o.watchPolicyDir(node),
		adoption.New(host, d.runtime),
		monitor.New(host, metricsAddress),
		selfcheck.New(host, selfcheck.Config{
			Dirs: []string{o.dataDir, inData("log"), inData("logs"), dirs.DataRoot}, LogFault: d.config.Store.Fault,
			ListenFault: func() error {
				if err := node.Member().ListenFault(); err != nil {
					return err
				}
				return d.listenFault()
			},
		}),
		diskspace.New(host, diskspace.Config{
			Store: d.runtime, History: o.imageHistory, DataDir: o.dataDir, DataRoot: dirs.DataRoot, LogDir: dirs.LogDir,
			BuildDir: build.Dir,
		}),
		usage.New(host, o.dataDir),
		values.New(host, o.cluster),
		stores.New(host, stores.Command{Path: o.storeCommand, Log: inData("store.log")}),
		taskidentity.New(host),
		volumeops.New(host, volumeops.Config{DataRoot: dirs.DataRoot, CacheDir: inData("restic-cache"), Cluster: node}),
		standby.New(host, dirs.DataRoot),
		imagepolicy.New(host, imagepolicy.Config{Runtime: d.runtime, Dir: inData("image-policy"), RunDir: o.runDir}),
		processwatch.New(host, processwatch.Config{CgroupParent: dirs.CgroupParent, ExecOrigin: d.runtime.ExecOrigin}),
		datasafety.New(host),
		datasafety.NewIdentities(host, dirs.DataRoot),
		logship.New(host),
		netpolicy.New(host),
		diff.New(host),
		disklook.New(host),
		sitecheck.New(host),
		writtenfiles.New(host),
		localsource.New(host),
		teams.New(host, diskspace.VolumeSizes(host)),
		builder.New(host, build),
		{Controllers: []control.Controller{datasafety.FoundVolumes(host.ID, dirs.DataRoot)}},
	}
}

func (o *options) floatingAddresses() *floating.Machine { return floating.New(o.instance, o.runDir) }

func (o *options) buildPaths() builder.Config {
	return builder.Config{Dir: filepath.Join(o.dataDir, "build"), RunDir: o.runDir, CgroupParent: "/" + o.namespace()}
}

// removeBuildLeftovers removes what remains of a build during which the agent was killed.
func (o *options) removeBuildLeftovers() { builder.Cleanup(o.buildPaths()) }
