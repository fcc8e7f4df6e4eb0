package taskrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file runs post_start hooks, and decides whether a failure is fatal.

// repeatSlack is how long a task waits for its repeated hooks beyond twice their first run.
const repeatSlack = 30 * time.Second

// postStart runs the remaining post_start hooks of a container. If all have succeeded on its files before and are much
// slower now, it returns, and they go on in [Job.LateHooks].
func (j *Job) postStart(ctx context.Context, c *manifest.Container, id string) error {
	if _, isRunning := j.hooking.Load(id); isRunning || len(c.PostStart) == 0 {
		return nil
	}
	_, layer := j.findLayer(id)
	if len(layer.Hooks) < len(c.PostStart) {
		return j.runPostStart(ctx, c, id, len(layer.Hooks))
	}
	patience := repeatSlack
	for _, took := range layer.Hooks {
		patience += 2 * took.Std()
	}
	done := make(chan error, 1)
	j.hooking.Store(id, nil)
	j.LateHooks.Go(func() {
		defer j.hooking.Delete(id)
		done <- j.runPostStart(ctx, c, id, len(layer.Hooks))
	})
	select {
	case err := <-done:
		return err
	case <-time.After(patience):
		return nil
	}
}

// runPostStart kills the container if a hook fails. A failure is only a warning if the hook is one of the first
// repeated ones, or if it runs beside the command of a one-off task.
func (j *Job) runPostStart(ctx context.Context, c *manifest.Container, id string, repeated int) error {
	run := j.hookRun("post_start", id, j.Task.Spec.Update.Deadline.Std())
	deadline := time.Now().Add(run.Limit)
	for i := range c.PostStart {
		isRepeated := i < repeated
		began := time.Now()
		if run.hasRun(i) { // under an earlier release, which did not record how long it took
			began = began.Add(-run.Limit)
		}
		err := run.runOne(ctx, i, &c.PostStart[i], time.Until(deadline))
		switch {
		case err == nil && !isRepeated:
			j.recordHook(id, time.Since(began))
		case err == nil:
		case errors.Is(err, runtime.ErrNotFound): // the container has exited
			return nil
		case ctx.Err() != nil:
			return err
		case converge.IsOneOff(&j.Task.Task):
			j.recordFailure(run.mark(i), err)
			j.warnClient(ctx, id, err)
			return nil
		case isRepeated:
			j.recordFailure(run.mark(i), fmt.Errorf("%w, although it had succeeded on the files of container %s", err, c.Name))
		default:
			stopErr := j.cfg.Runtime.Stop(ctx, id, "SIGKILL", 0)
			return &reasonError{catalog.TaskHook, true, errors.Join(err, stopErr)}
		}
	}
	return nil
}

// recordFailure writes the failure of a hook to its mark, so that it is reported and not run again in this container.
func (j *Job) recordFailure(mark string, failure error) {
	text := j.Task.Spec.MaskValues(j.MaskError(&j.Task, failure).Error())
	j.log.Warn("hook failed; the container keeps running", "task", j.Task.ID, "err", text)
	err := os.MkdirAll(filepath.Dir(mark), 0o700)
	if err == nil {
		err = os.WriteFile(mark, []byte(text), 0o600)
	}
	if err != nil {
		j.log.Warn("failed to record the failure of a hook", "task", j.Task.ID, "err", err)
	}
}

// HookWarning returns the first failure of a post_start hook that the containers of the task's attempt have outlived.
func (j *Job) HookWarning() state.Reason {
	for i := range j.Task.Spec.Containers {
		c := &j.Task.Spec.Containers[i]
		run := j.hookRun("post_start", ContainerID(j.Task.ID, c.Name, j.Task.Spec.Name, j.Action.Attempt), 0)
		for k := range c.PostStart {
			if text, err := os.ReadFile(run.mark(k)); err == nil { // the mark of a success is a directory
				return state.Reason{ID: catalog.TaskHook, Message: string(text)}.
					Advise("make the hook safe to repeat, or run `gitopsctl restart %s --fresh`", j.Task.Key())
			}
		}
	}
	return state.Reason{}
}

// warnClient adds the failure of a hook to the output of a one-off task. The end of the command kills its hook, which
// is no failure.
func (j *Job) warnClient(ctx context.Context, id string, failure error) {
	s := j.FindSession(j.Task.ID)
	if now, err := j.cfg.Runtime.Get(ctx, id); s == nil || err != nil || now.Phase != runtime.Running {
		return
	}
	pipe, err := os.OpenFile(cmp.Or(s.Pipes.Stderr, s.Pipes.Stdout), os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return // the command has just ended
	}
	defer pipe.Close()
	_ = pipe.SetWriteDeadline(time.Now().Add(time.Second)) // the client may not be reading
	fmt.Fprintf(pipe, "WARNING: %s\n", j.Task.Spec.MaskValues(j.MaskError(&j.Task, failure).Error()))
}
