package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/ctxtime"
	"github.com/gitopsd/gitopsd/cluster/internal/reach"
	"github.com/gitopsd/gitopsd/cluster/tasklog"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// stopContainers stops those of the task's containers that have the given IDs.
func (j *job) stopContainers(ctx context.Context, ids []string) error {
	spec := &j.task.Spec
	var all []containerStop
	for _, c := range slices.Backward(spec.StartOrder()) {
		id := containerID(j.task.ID, c.Name, spec.Name, j.action.Attempt)
		if !slices.Contains(ids, id) {
			continue
		}
		signal := cmp.Or(c.StopSignal, j.images[c.Name].Config.StopSignal)
		all = append(all, containerStop{
			name: c.Name,
			hook: func() {
				if err := tasklog.MarkStop(j.logDir(j.task.ID, c.Name)); err != nil {
					j.log.Warn("failed to mark a stop in the log", "task", j.task.ID, "err", err)
				}
				j.preStop(ctx, c, id)
				j.delayStop(ctx, c, id)
			},
			stop: func(grace time.Duration) error {
				if c.Name == spec.Main().Name {
					defer wakeListeners(ctx, j.entranceAddrs())()
				}
				return j.cfg.Runtime.Stop(ctx, id, signal, grace)
			},
		})
	}
	return stopInOrder(all, concurrentStops(spec), j.stopGrace())
}

// stopGrace returns how long the task may take to stop. A commit that raises the period also protects the task that it
// replaces.
func (j *job) stopGrace() time.Duration {
	grace := j.task.Spec.StopGrace
	if j.view != nil {
		svc, _ := j.view.Services.Get(j.task.Key())
		grace = max(grace, j.view.ServiceSpec(svc.Value.Target).StopGrace)
	}
	return grace.Std()
}

// entranceAddrs returns the listening TCP sockets of the task to which a published port or a route leads.
func (j *job) entranceAddrs() (addrs []string) {
	host := reach.FirstAddr(&j.task)
	sockets := j.task.Last.Sockets
	if !host.IsValid() || sockets == nil {
		return nil
	}
	for _, e := range converge.Entrances(&j.task.Spec, &j.task.Last) {
		if port, isTCP := strings.CutSuffix(e.Port, "/tcp"); isTCP && slices.Contains(sockets.Open, e.Port) {
			addrs = append(addrs, net.JoinHostPort(host.String(), port))
		}
	}
	return sortedSet(addrs)
}

// wakePauses precede the connections of wakeListeners. A signal takes a moment to reach a server's worker processes.
var wakePauses = []time.Duration{15 * time.Millisecond, 35 * time.Millisecond, 150 * time.Millisecond}

// wakeListeners opens empty connections to a stopping server until it refuses them, or until stop is called.
//
// Some servers act on a stop signal only when their wait for a client ends, which takes gunicorn's threaded workers a
// second. Under Docker the next client ends that wait, but a drained task gets none.
func wakeListeners(ctx context.Context, addrs []string) (stop func()) {
	ctx, stop = context.WithTimeout(ctx, time.Second)
	for _, addr := range addrs {
		go func() {
			for _, pause := range wakePauses {
				if !ctxtime.Sleep(ctx, pause) || probeTCP(ctx, addr) != nil {
					return
				}
			}
		}()
	}
	return stop
}

// delayStop waits for the stop delay of a container that still runs.
func (j *job) delayStop(ctx context.Context, c *manifest.Container, id string) {
	if c.StopDelay == 0 {
		return
	}
	if now, err := j.cfg.Runtime.Get(ctx, id); err == nil && now.Phase == Running {
		_ = ctxtime.Sleep(ctx, c.StopDelay.Std())
	}
}

// remove stops and removes the task. The loop has already taken it out of DNS and published ports.
func (j *job) remove(ctx context.Context) error {
	if err := j.stopContainers(ctx, j.action.Containers); err != nil {
		return fmt.Errorf("stop: %w", err)
	}
	if err := j.forEach(j.action.Containers, func(id string) error { return j.cfg.Runtime.Remove(ctx, id) }); err != nil {
		return fmt.Errorf("remove: %w", err)
	}
	if j.dataKeeper != nil {
		j.dataKeeper.AfterStop(j.task.ID)
	}
	if j.task.Spec.NetworkMode != "host" {
		if err := j.cfg.Network.Detach(ctx, j.task.ID); err != nil {
			return fmt.Errorf("detach networks: %w", err)
		}
	}
	j.removeUnneededLayers(ctx, j.layerDir(&j.task.Task), j.task.ID)
	if err := j.settleWorkCopies(ctx, false); err != nil { // the next start or sweep tries again
		j.log.Warn("failed to update written repository files", "task", j.task.ID, "err", err)
	}
	return j.removeFiles(ctx)
}

// reap removes the remains of a task that is not assigned to this node.
func (j *job) reap(ctx context.Context) error {
	j.task.ID = j.action.Task
	err := j.forEach(j.action.Containers, func(id string) error { return j.cfg.Runtime.Remove(ctx, id) })
	if err == nil && j.task.ID != "" {
		err = j.removeFiles(ctx)
	}
	return errors.Join(err, j.cfg.Network.Detach(ctx, j.task.ID))
}

func (j *job) removeFiles(ctx context.Context) error {
	j.releasePluginMounts(ctx)
	UnmountShm(j.cfg.RunDir, j.task.ID)
	return errors.Join(os.RemoveAll(j.taskDir()), os.RemoveAll(j.secretDir()), os.RemoveAll(j.contentDir()))
}
