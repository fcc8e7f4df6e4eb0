package taskrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/keeper/tasklog"
	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// stopContainers stops those of the task's containers that have the given IDs.
func (j *Job) stopContainers(ctx context.Context, ids []string) error {
	spec := &j.Task.Spec
	var all []ContainerStop
	var isServing atomic.Bool
	var watching sync.WaitGroup
	defer watching.Wait()
	watched, endWatch := context.WithCancel(ctx)
	defer endWatch()
	var firstSignal sync.Once
	for _, c := range slices.Backward(spec.StartOrder()) {
		id := ContainerID(j.Task.ID, c.Name, spec.Name, j.Action.Attempt)
		if !slices.Contains(ids, id) {
			continue
		}
		signal := cmp.Or(c.StopSignal, j.Images[c.Name].Config.StopSignal)
		all = append(all, ContainerStop{
			Name: c.Name,
			Hook: func() {
				if err := tasklog.MarkStop(j.LogDir(j.Task.ID, c.Name)); err != nil {
					j.log.Warn("failed to mark a stop in the log", "task", j.Task.ID, "err", err)
				}
				j.recordSpecInLog(c.Name) // an earlier release may have created the container
				j.preStop(ctx, c, id)
				j.delayStop(ctx, c, id)
			},
			Stop: func(grace time.Duration) error {
				firstSignal.Do(func() {
					if j.Keeps == state.TrafficAll {
						j.leaveTraffic(ctx)
					}
					watching.Go(func() { j.serveWhileStopping(watched, grace, &isServing) })
				})
				if c.Name == spec.Main().Name {
					defer wakeListeners(ctx, j.entranceAddrs())()
					defer j.resetIdleProxies(ctx, &isServing)()
				}
				return j.cfg.Runtime.Stop(ctx, id, signal, grace)
			},
		})
	}
	return StopInOrder(all, ConcurrentStops(spec), j.StopGrace())
}

// StopGrace returns how long the task may take to stop. A commit that raises the period also protects the task that it
// replaces.
func (j *Job) StopGrace() time.Duration {
	grace := j.Task.Spec.StopGrace
	if j.View != nil {
		svc, _ := j.View.Services.Get(j.Task.Key())
		grace = max(grace, j.View.ServiceSpec(svc.Value.Target).StopGrace)
	}
	return grace.Std()
}

// entranceAddrs returns the listening TCP sockets of the task to which a published port or a route leads.
func (j *Job) entranceAddrs() (addrs []string) {
	host := reach.FirstAddr(&j.Task)
	sockets := j.Task.Last.Sockets
	if !host.IsValid() || sockets == nil {
		return nil
	}
	for _, e := range converge.Entrances(&j.Task.Spec, &j.Task.Last) {
		if port, isTCP := strings.CutSuffix(e.Port, "/tcp"); isTCP && slices.Contains(sockets.Open, e.Port) {
			addrs = append(addrs, net.JoinHostPort(host.String(), port))
		}
	}
	return SortedSet(addrs)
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
				if !ctxtime.Sleep(ctx, pause) || ProbeTCP(ctx, addr) != nil {
					return
				}
			}
		}()
	}
	return stop
}

// delayStop waits for the stop delay of a container that still runs.
func (j *Job) delayStop(ctx context.Context, c *manifest.Container, id string) {
	if c.StopDelay == 0 {
		return
	}
	if now, err := j.cfg.Runtime.Get(ctx, id); err == nil && now.Phase == runtime.Running {
		_ = ctxtime.Sleep(ctx, c.StopDelay.Std())
	}
}

// remove stops and removes the task. The loop has already taken it out of DNS and published ports.
func (j *Job) remove(ctx context.Context) error {
	if err := j.stopContainers(ctx, j.Action.Containers); err != nil {
		return fmt.Errorf("stop: %w", err)
	}
	if err := j.forEach(j.Action.Containers, func(id string) error { return j.cfg.Runtime.Remove(ctx, id) }); err != nil {
		return fmt.Errorf("remove: %w", err)
	}
	if j.DataKeeper != nil {
		j.DataKeeper.AfterStop(j.Task.ID)
	}
	if j.Task.Spec.NetworkMode != "host" {
		j.handOverFlows()
		if err := j.cfg.Network.Detach(ctx, j.Task.ID); err != nil {
			return fmt.Errorf("detach networks: %w", err)
		}
	}
	j.RemoveUnneededLayers(ctx, j.LayerDir(&j.Task.Task), j.Task.ID)
	if err := j.settleWorkCopies(ctx, false); err != nil { // the next start or sweep tries again
		j.log.Warn("failed to update written repository files", "task", j.Task.ID, "err", err)
	}
	if err := j.keepImageScratch(ctx); err != nil { // it is scratch space, so this must not keep the task
		j.log.Warn("failed to set aside the image's volumes", "task", j.Task.ID, "err", err)
	}
	return j.removeFiles(ctx)
}

// Reap removes the remains of a task that is not assigned to this node.
func (j *Job) Reap(ctx context.Context) error {
	j.Task.ID = j.Action.Task
	err := j.forEach(j.Action.Containers, func(id string) error { return j.cfg.Runtime.Remove(ctx, id) })
	if err == nil && j.Task.ID != "" {
		err = j.removeFiles(ctx)
	}
	detachErr := j.cfg.Network.Detach(ctx, j.Task.ID)
	return errors.Join(err, detachErr)
}

func (j *Job) removeFiles(ctx context.Context) error {
	j.releasePluginMounts(ctx)
	UnmountShm(j.cfg.RunDir, j.Task.ID)
	taskErr := os.RemoveAll(j.TaskDir())
	secretErr := os.RemoveAll(j.secretDir())
	contentErr := os.RemoveAll(j.contentDir())
	return errors.Join(taskErr, secretErr, contentErr)
}
