package main

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/keeper/lease"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/cluster/runtime/containerd"
	"github.com/gitopsd/gitopsd/cmd/internal/supervisor"
)

// newKeeper describes one gitops-keeper process. Its PID file and log file are called name.
func (o *options) newKeeper(job, input, name string, log *slog.Logger) *supervisor.Keeper {
	return &supervisor.Keeper{
		Program: o.keeper,
		Job:     job,
		Input:   input,
		PIDFile: filepath.Join(o.runDir, name+".pid"),
		LogFile: filepath.Join(o.dataDir, name+".log"),
		Logger:  log,
	}
}

// lastingKeepers returns the keepers that continue to run when the agent stops.
func (o *options) lastingKeepers(nets *network.Manager, log *slog.Logger) []*supervisor.Keeper {
	return []*supervisor.Keeper{
		o.newKeeper("logs", containerd.OutputDir(o.stateDir()), "logs", log),
		o.newKeeper("names", nets.NamesFile(), "keeper", log),
		o.newKeeper("tunnel", nets.TunnelFile(), "tunnel", log),
		o.newKeeper("lease", lease.File(o.runDir), "lease", log),
	}
}

func (o *options) vouchKeeper(log *slog.Logger) *supervisor.Keeper {
	return o.newKeeper("vouch", filepath.Join(o.runDir, "vouch.pid"), "vouch", log)
}

// stopKeepers stops every keeper of this instance.
func (o *options) stopKeepers(ctx context.Context, nets *network.Manager, log *slog.Logger) error {
	errs := []error{o.ingressSupervisor().Stop(ctx)}
	for _, k := range append(o.lastingKeepers(nets, log), o.socketKeeper(log), o.vouchKeeper(log)) {
		errs = append(errs, k.Stop(ctx))
	}
	return errors.Join(errs...)
}

func (o *options) socketKeeper(log *slog.Logger) *supervisor.Keeper {
	return o.newKeeper("sockets", filepath.Join(o.runDir, "docker"), "sockets", log)
}

func (o *options) ingressSupervisor() *ingress.Supervisor {
	return &ingress.Supervisor{
		Program: filepath.Join(filepath.Dir(o.keeper), ingress.ProgramName),
		RunDir:  filepath.Join(o.runDir, "ingress"),
		LogDir:  filepath.Join(o.dataDir, "ingress"),
	}
}
