package taskrun

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// Draining waits at most drainMax for a task's connections to close. Its stop_grace_period starts afterward.
const (
	drainMax       = 5 * time.Second
	drainFirstPoll = 50 * time.Millisecond  // doubled after each poll, because many tasks may drain at once
	drainMaxPoll   = 400 * time.Millisecond // the longest interval
)

// A connection counts as idle after this long. Waiting costs downtime only if no other task serves meanwhile.
const (
	idleWhileDown   = 200 * time.Millisecond
	idleWhileServed = time.Second
)

// idleFinder is a [Network] that can tell which connections of a task have no request in progress.
type idleFinder interface {
	reach.Balancer
	IdleClients(task string, quiet time.Duration) (map[netip.AddrPort]bool, error)
	AnsweredClients(task string) (map[netip.AddrPort]bool, error)
	ResetIdle(task string, from []netip.Addr, quiet time.Duration) error
}

var _ idleFinder = (*network.Manager)(nil)

// hasBusyFlow reports whether one of a task's flows is open, and is not known to be idle.
func (j *Job) hasBusyFlow(flows []network.Flow, quiet time.Duration) bool {
	var idle map[netip.AddrPort]bool
	isBusy := func(f network.Flow) bool { return f.Open && !idle[f.Client] }
	if finder, ok := j.cfg.Network.(idleFinder); ok && slices.ContainsFunc(flows, isBusy) {
		idle, _ = finder.IdleClients(j.Task.ID, quiet) // without an answer, each gets its time
	}
	return slices.ContainsFunc(flows, isBusy)
}

// isServing reports whether a request to the task may be in progress.
func (j *Job) isServing(ctx context.Context) bool {
	finder, ok := j.cfg.Network.(idleFinder)
	if !ok {
		var ports []uint16
		for _, p := range j.Task.Spec.Ports {
			ports = append(ports, p.Target)
		}
		if !j.publishedAddress().IsValid() {
			return false
		}
		n, err := j.cfg.Network.Established(ctx, j.publishedAddress(), ports...)
		return n > 0 && err == nil
	}
	flows, _ := finder.Flows(ctx, j.addresses()...) // nothing waits for what cannot be listed
	return j.hasBusyFlow(flows, idleWhileDown)
}

func (j *Job) addresses() (addrs []netip.Addr) {
	for _, text := range j.Task.Addrs {
		if addr, err := netip.ParseAddr(text); err == nil {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// drainConnections waits until no request to the task is in progress, or until the timeout. With a published port, it
// pauses before the first poll, because a connection that began just before the port was rerouted is not listed yet and
// would be refused.
func (j *Job) drainConnections(ctx context.Context) {
	if len(j.Action.Containers) == 0 || len(j.Task.Addrs) == 0 {
		return
	}
	if !j.publishedAddress().IsValid() && (j.Task.Spec.Job() || !j.isServing(ctx)) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(drainMax, j.Task.Spec.StopGrace.Std()))
	defer cancel()
	for pause := drainFirstPoll; ; pause = min(2*pause, drainMaxPoll) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		if !j.isServing(ctx) {
			return
		}
	}
}

// publishedAddress returns the task's address behind its published ports. It is invalid if there are none.
func (j *Job) publishedAddress() netip.Addr {
	if len(j.Task.Spec.Ports) == 0 {
		return netip.Addr{}
	}
	return reach.BackendAddress(&j.Task.Task, &j.Task.Spec, j.Nets)
}

// ExitKilled is the exit code of a command that received SIGKILL.
const ExitKilled = 128 + 9

// runDrainCommand runs the task's drain command until its deadline. The task stops regardless; an error explains why
// its work may be unfinished.
func (j *Job) runDrainCommand(ctx context.Context) error {
	drain := j.Task.Spec.Drain
	if len(drain.Command) == 0 || len(j.Action.Containers) == 0 {
		return nil
	}
	id := ContainerID(j.Task.ID, j.Task.Spec.Main().Name, j.Task.Spec.Name, j.Action.Attempt)
	var out OutputTail
	code, err := 0, context.DeadlineExceeded
	left, over := j.drainTimeLeft()
	if over {
		return nil
	}
	if left > 0 {
		code, err = j.ExecSealed(ctx, &j.Task, id,
			runtime.ExecRequest{Command: drain.Command, Stdout: &out, Stderr: &out, Timeout: left, Once: "drain"})
	}
	if ctx.Err() == nil && !errors.Is(err, runtime.ErrUnavailable) {
		// Otherwise the command runs again if the agent restarts before the task has stopped.
		_ = os.WriteFile(j.drainMark(), []byte("over"), 0o600)
	}
	switch {
	// A task that exits when its work is done takes the command with it.
	case err == nil && (code == 0 || code == ExitKilled), errors.Is(err, runtime.ErrNotFound):
		return nil
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("drain command timed out after %s; raise `x-gitops: drain: deadline`", drain.Deadline)
	case err != nil:
		return fmt.Errorf("drain command: %w", err)
	}
	return fmt.Errorf("drain command exited with %d%s", code, out.LastLine())
}

// drainMark returns the path of the file that records when the drain command started, possibly under an earlier agent,
// and whether it has finished.
func (j *Job) drainMark() string { return filepath.Join(j.TaskDir(), "drain") }

// drainTimeLeft returns how much longer the drain command may take, counted from its first start.
func (j *Job) drainTimeLeft() (left time.Duration, over bool) {
	limit := j.Task.Spec.Drain.Deadline.Std()
	if begun, err := os.Stat(j.drainMark()); err == nil {
		return limit - max(0, time.Since(begun.ModTime())), begun.Size() > 0
	}
	err := os.MkdirAll(j.TaskDir(), 0o755)
	if err == nil {
		err = os.WriteFile(j.drainMark(), nil, 0o600)
	}
	if err != nil { // after a restart, it gets its full time again
		j.log.Warn("failed to record the start of a drain command", "task", j.Task.ID, "err", err)
	}
	return limit, false
}
