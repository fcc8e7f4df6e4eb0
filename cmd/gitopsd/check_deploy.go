package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/pflag"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cmd/internal/preflight"
	"github.com/gitopsd/gitopsd/cmd/internal/supervisor"
	"github.com/gitopsd/gitopsd/sync/git"
)

// trialTimeout allows for a slow machine. A container that fails ends the test earlier.
const trialTimeout = 4 * time.Minute

// checkDeployment deploys a stack with a throwaway agent, which may run beside the real one, and removes both.
func (o *options) checkDeployment(ctx context.Context, facts preflight.Facts) preflight.Result {
	result := preflight.Result{Check: preflight.DeployCheck, Status: preflight.Warn}
	if program, err := supervisor.InitProgram(o.keeper); err != nil || program != o.keeper {
		result.Message = "not tested, because gitops-keeper is linked dynamically"
		result.Fix = "build with CGO_ENABLED=0 and -buildmode=exe"
		return result
	}
	trial, err := o.trialOptions(facts)
	if err == nil {
		err = trial.removeTrial(ctx) // of a check that was killed
	}
	if err != nil {
		result.Message, result.Fix = "not tested: "+err.Error(), "run this check again"
		return result
	}
	if result, err = trial.deployTestStack(ctx); err != nil {
		result = preflight.Result{Check: preflight.DeployCheck, Status: preflight.Fail,
			Message: "a test agent failed: " + err.Error(), Fix: "correct that cause, which stops gitopsd too"}
	}
	if err := trial.removeTrial(context.WithoutCancel(ctx)); err != nil && result.Status == preflight.OK {
		result.Status, result.Message = preflight.Warn, "the test passed, but was not removed: "+err.Error()
		result.Fix = "run this check again"
	}
	return result
}

func (o *options) trialOptions(facts preflight.Facts) (*options, error) {
	t := &options{isTrial: true}
	defaults := pflag.NewFlagSet("", pflag.ContinueOnError)
	t.addGlobalFlags(defaults)
	t.addAgentFlags(defaults)
	t.instance = fmt.Sprintf("ck%.2x", sha256.Sum256([]byte(o.instance)))
	t.dataDir = filepath.Join(preflight.NearestExisting(o.dataDir), ".gitopsd-"+t.instance)
	t.containerd, t.snapshotter, t.keeper = facts.Containerd, o.snapshotter, o.keeper
	t.pool, t.bits, t.mtu, t.forwarding = o.pool, 24, o.mtu, o.forwarding
	t.overlay, t.policyLevel, t.logLevel = string(network.Routes), "off", "error"
	t.source.URL, t.source.Name, t.source.Yes = filepath.Join(t.dataDir, "check.git"), "check", true
	err := t.complete()
	return t, err
}

func (o *options) removeTrial(ctx context.Context) error {
	if !fileExists(o.dataDir) {
		return nil
	}
	if err := o.removeInstance(ctx, slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	return os.RemoveAll(o.dataDir)
}

func (o *options) deployTestStack(ctx context.Context) (result preflight.Result, err error) {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	free, err := new(net.ListenConfig).Listen(ctx, "tcp4", ":0")
	if err != nil {
		return result, err
	}
	port := free.Addr().(*net.TCPAddr).Port
	keeper, err := os.ReadFile(o.keeper)
	if err = errors.Join(err, free.Close()); err != nil {
		return result, err
	}
	if err := git.CreateRepository(o.source.URL, "compose.yaml", preflight.TestStack(port)); err != nil {
		return result, err
	}
	o.preload = preflight.TestImage(keeper)
	ended := make(chan error, 1)
	go func() {
		ended <- run(ctx, o, "check")
		cancel()
	}()
	client := api.NewClient(o.socket)
	defer client.Close()
	for ctx.Err() == nil && !answers(o.socket) {
		<-time.After(50 * time.Millisecond)
	}
	result = preflight.Verify(ctx, client, o.keeper, port)
	hasFailedEarly := errors.Is(ctx.Err(), context.Canceled)
	cancel()
	err = <-ended
	if hasFailedEarly {
		return result, err
	}
	return result, nil
}

// importPreloaded brings the image of the test stack before the agent needs it.
func (d *daemon) importPreloaded(ctx context.Context) (err error) {
	if d.opts.preload != nil {
		_, err = d.runtime.Import(ctx, d.opts.preload)
	}
	return err
}
