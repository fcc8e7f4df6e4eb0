package taskrun

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// VerbMaintain reloads a task's files and resumes post_start hooks that an agent restart interrupted.
const VerbMaintain converge.Verb = "maintain"

func (j *Job) maintainContainers(ctx context.Context) (isStale bool, err error) {
	for _, c := range j.Task.Spec.StartOrder() {
		id := ContainerID(j.Task.ID, c.Name, j.Task.Spec.Name, j.Action.Attempt)
		if !slices.Contains(j.Action.Containers, id) {
			continue
		}
		now, err := j.cfg.Runtime.Get(ctx, id)
		if err == nil {
			err = j.reload(ctx, c, now)
		}
		if err == nil {
			var needsRestart bool
			needsRestart, err = j.refreshTemplates(ctx, c, now)
			isStale = isStale || needsRestart
		}
		if err != nil {
			return false, &reasonError{catalog.TaskReload, false, fmt.Errorf("reload the files of %s: %w", c.Name, err)}
		}
		if now.Phase == runtime.Running {
			if err := j.postStart(ctx, c, id); err != nil {
				return false, err
			}
		}
	}
	return isStale, nil
}

// preStop runs the remaining pre_stop hooks of a container. A failure does not prevent the stop.
func (j *Job) preStop(ctx context.Context, c *manifest.Container, id string) {
	if len(c.PreStop) == 0 {
		return
	}
	if now, err := j.cfg.Runtime.Get(ctx, id); err != nil || now.Phase != runtime.Running {
		return
	}
	if err := j.hookRun("pre_stop", id, j.Task.Spec.StopGrace.Std()).Run(ctx, c.PreStop); err != nil && ctx.Err() == nil {
		j.log.Warn("hook failed; stopping the container", "task", j.Task.ID, "err", j.Task.Spec.MaskValues(err.Error()))
	}
}

// hookDir holds a file for each hook of the current attempt that is not to run again.
func (j *Job) hookDir() string { return filepath.Join(j.TaskDir(), "hooks") }

func (j *Job) hookRun(kind, id string, limit time.Duration) HookRun {
	exec := func(ctx context.Context, id string, req runtime.ExecRequest) (int, error) {
		return j.ExecSealed(ctx, &j.Task, id, req)
	}
	return HookRun{exec, j.hookDir(), kind, id, limit}
}

// HookRun runs the hooks of one kind in one container.
type HookRun struct {
	Exec      func(context.Context, string, runtime.ExecRequest) (int, error)
	dir       string // records the hooks that have succeeded; "" = nothing does
	Kind      string
	Container string
	Limit     time.Duration // for all hooks together
}

// Run runs the hooks in order.
func (r HookRun) Run(ctx context.Context, hooks []manifest.LifecycleHook) error {
	deadline := time.Now().Add(r.Limit)
	for i := range hooks {
		err := r.runOne(ctx, i, &hooks[i], time.Until(deadline))
		if errors.Is(err, runtime.ErrNotFound) { // the container has exited
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}

// mark returns the path that records the result of a hook.
func (r HookRun) mark(i int) string { return filepath.Join(r.dir, r.Container, r.Kind+strconv.Itoa(i)) }

func (r HookRun) hasRun(i int) bool {
	_, err := os.Stat(r.mark(i))
	return r.dir != "" && !errors.Is(err, fs.ErrNotExist)
}

// runOne runs the hook with the index i, unless it has a mark.
func (r HookRun) runOne(ctx context.Context, i int, h *manifest.LifecycleHook, limit time.Duration) error {
	if r.hasRun(i) {
		return nil
	}
	var out OutputTail
	req := runtime.ExecRequest{
		Command: h.Command, User: h.User, WorkingDir: h.WorkingDir, Stdout: &out, Stderr: &out,
		Timeout: max(limit, 1), Once: r.Kind + strconv.Itoa(i),
	}
	for _, key := range slices.Sorted(maps.Keys(h.Env)) {
		req.Env = append(req.Env, key+"="+h.Env[key])
	}
	switch code, err := r.Exec(ctx, r.Container, req); {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("%s hook %d timed out after %s", r.Kind, i+1, r.Limit)
	case err != nil:
		return fmt.Errorf("%s hook %d: %w", r.Kind, i+1, err)
	case code != 0:
		return fmt.Errorf("%s hook %d exited with %d%s", r.Kind, i+1, code, out.LastLine())
	}
	if r.dir != "" {
		_ = os.MkdirAll(r.mark(i), 0o700) // without it, the hook runs again after an agent restart
	}
	return nil
}
