package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/data/datasafety"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/runtime/containerd"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
)

// containerdTimeout bounds connecting to containerd, and removing everything from it.
const containerdTimeout = 2 * time.Minute

var errStopTasks = errors.New("stop tasks")

// stopTasks gracefully stops the node's tasks before a host shutdown. The agent must not be running.
// It restarts the tasks when it starts again.
func stopTasks(ctx context.Context, o *options) error {
	o.logLevel = "warn"
	log, err := o.logger()
	if err != nil {
		return err
	}
	if _, err := os.Stat(o.dataDir); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	unlock, err := lock(filepath.Join(o.dataDir, "lock"))
	if err != nil {
		return err
	}
	defer unlock()
	unlockInstance, err := o.alone()
	if err != nil {
		return err
	}
	defer unlockInstance()
	if err := o.floatingAddresses().ReleaseAll(); err != nil { // another node takes them when they stop answering
		log.Warn("failed to release the floating addresses", "err", err)
	}
	if err := stopRunningTasks(ctx, o, containerd.HomeOf(o.namespace()), log); err != nil {
		return err
	}
	o.recordStop(log)
	return nil
}

// recordStop notes that no task uses a volume. If that fails, a later copy of the volume needs `volume accept`.
func (o *options) recordStop(log *slog.Logger) {
	if err := datasafety.RecordStop(o.dataRoot()); err != nil {
		log.Warn("failed to record that the volumes are no longer in use", "err", err)
	}
}

// lastStopFile holds when the node's tasks were last stopped without the agent.
func (o *options) lastStopFile() string { return filepath.Join(o.dataDir, "last-stop") }

// stopRunningTasks stops the tasks of the containerd at home, which is empty if no container is running.
func stopRunningTasks(ctx context.Context, o *options, home string, log *slog.Logger) error {
	if err := os.WriteFile(o.lastStopFile(), []byte(time.Now().UTC().Format(time.RFC3339Nano)), 0o600); err != nil {
		log.Warn("failed to record the stop; the tasks may be shown as running until they have restarted", "err", err)
	}
	if home == "" {
		return nil
	}
	openCtx, cancel := context.WithTimeout(ctx, containerdTimeout)
	defer cancel()
	if err := revive(openCtx, home, o.ownContainerd(log)); err != nil {
		return err
	}
	rt, err := containerd.Open(openCtx, o.runtimeOptions(home, log))
	if err != nil {
		return err
	}
	defer rt.Close()
	fmt.Fprintln(os.Stderr, "stopping tasks; each may take up to its stop_grace_period")
	if err := worker.StopAll(ctx, rt, o.runDir); err != nil {
		return fmt.Errorf("%w: %w", errStopTasks, err)
	}
	return nil
}

// teardown stops all tasks gracefully, then removes the agent's containers, images, links, rules,
// namespaces, mounts and cgroups, and restores sysctls. The data directory is kept.
func teardown(ctx context.Context, o *options) error {
	o.logLevel = "warn"
	log, err := o.logger()
	if err != nil {
		return err
	}
	if _, err := os.Stat(o.dataDir); errors.Is(err, os.ErrNotExist) {
		fmt.Fprintln(os.Stderr, "nothing to remove:", o.dataDir, "does not exist")
		return nil
	}
	if err := o.removeInstance(ctx, log); err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "removed the containers, images and networks of instance %s; its data is kept in %s\n",
		o.instance, o.dataDir)
	return nil
}

func (o *options) removeInstance(ctx context.Context, log *slog.Logger) error {
	unlock, err := lock(filepath.Join(o.dataDir, "lock"))
	if err != nil {
		return err
	}
	defer unlock()
	alone, err := o.alone()
	if err != nil {
		return err
	}
	defer alone()
	releaseErr := o.floatingAddresses().ReleaseAll()
	home := containerd.HomeOf(o.namespace()) // known only while containers are running
	if o.isTrial {
		log.Debug("killing the tasks of the test")
	} else if err := stopRunningTasks(ctx, o, home, log); errors.Is(err, errStopTasks) && ctx.Err() == nil {
		log.Warn("killing the tasks that did not stop", "err", err)
	} else if err != nil {
		return fmt.Errorf("nothing was removed: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, containerdTimeout)
	defer cancel()
	o.removeBuildLeftovers()
	taskrun.UnmountShm(o.runDir, "*")
	errs := []error{releaseErr}
	sup := o.ownContainerd(log)
	address := cmp.Or(home, o.containerdAddress())
	if answers(address) {
		rt, err := containerd.Open(ctx, o.runtimeOptions(address, log))
		if err == nil {
			err = errors.Join(rt.RemoveAll(ctx), rt.Close())
		}
		errs = append(errs, err)
	}
	o.recordStop(log)
	if address == sup.Address() {
		errs = append(errs, sup.Stop(ctx))
	}
	nets, err := network.New(network.Config{
		Name: o.instance, RunDir: o.runDir, StateDir: filepath.Join(o.dataDir, "network"), Temporary: o.isTrial,
	}, log)
	if err != nil {
		return errors.Join(append(errs, err)...)
	}
	errs = append(errs, o.stopKeepers(ctx, nets, log))
	errs = append(errs, nets.Teardown(ctx))
	if err := unix.Unmount(filepath.Join(o.runDir, "secrets"), 0); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		errs = append(errs, fmt.Errorf("unmount the secrets: %w", err))
	}
	// A volume that an agent was killed over while it mounted it: what is in it must not go with the directory.
	if left, err := filepath.Glob(filepath.Join(o.stateDir(), "mount-*")); err == nil {
		for _, dir := range left {
			_ = unix.Unmount(dir, unix.MNT_DETACH)
		}
	}
	errs = append(errs, os.RemoveAll(o.runDir))
	errs = append(errs, os.Remove(o.instanceLock()))
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return os.RemoveAll(o.homeFile())
}

// revive makes sure that the containerd of the running containers responds. Without it they cannot be
// stopped, and the resources they use must stay.
func revive(ctx context.Context, home string, sup *containerd.Supervisor) error {
	if answers(home) {
		return nil
	}
	if home != sup.Address() {
		return fmt.Errorf("containerd at %s has running containers but is not responding; "+
			"run `systemctl start containerd` and retry", home)
	}
	ctx, cancel := context.WithCancel(ctx)
	g, ctx := errgroup.WithContext(ctx)
	err := supervise(ctx, g, sup)
	cancel() // it runs on, and is not started again when it is stopped
	ended := g.Wait()
	if err == nil {
		err = ended
	}
	if err != nil {
		return fmt.Errorf("start containerd to stop its containers: %w", err)
	}
	return nil
}
