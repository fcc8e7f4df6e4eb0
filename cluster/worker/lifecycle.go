package worker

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
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Reasons of lifecycle hooks, reloads and shared namespaces.
const (
	ReasonHook   = "task.hook"
	ReasonReload = converge.ReasonReload
	ReasonShared = "task.shared"
)

// verbMaintain reloads a task's files and resumes post_start hooks that an agent restart interrupted.
const verbMaintain converge.Verb = "maintain"

// maintainRetry is the least time between failed attempts of verbMaintain.
const maintainRetry = 5 * time.Second

// maintain starts verbMaintain once for each adopted task, and for each change of its spec or of the addresses in its
// templates that may need it.
func (w *Worker) maintain(
	ctx context.Context, group *sync.WaitGroup, view *state.View, assigned []converge.Assignment,
) {
	needsIt := func(c manifest.Container) bool {
		return slices.ContainsFunc(c.Mounts, c.Reloads) || len(c.PostStart)+len(c.Templates) > 0
	}
	for i := range assigned {
		a, m := &assigned[i], w.memoryOf(assigned[i].ID)
		isRetry := m.Trouble != nil && m.Trouble.Reason.ID == ReasonReload && time.Since(m.Trouble.At) > maintainRetry
		version := a.Task.Spec
		if instances := w.instancesFor(view, a); instances != nil {
			version += manifest.Hash(instances)
		}
		if newest := view.CredentialNeedsOf(&a.Spec).Newest; newest > 0 {
			version += strconv.FormatUint(newest, 10)
		}
		isDue := m.maintainedSpec != version || isRetry
		if !isDue || m.Busy || a.Desired == state.DesiredStop {
			continue
		}
		m.maintainedSpec = version
		if !slices.ContainsFunc(a.Spec.Containers, needsIt) {
			continue
		}
		action := converge.Action{Verb: verbMaintain, Task: a.ID}
		for _, c := range w.containers { // ordered by attempt
			if c.Task == a.ID && c.Phase != converge.Exited && c.Phase != converge.Lost {
				action.Attempt, action.Containers = c.Attempt, append(action.Containers, c.ID)
			}
		}
		if len(action.Containers) > 0 {
			w.startAction(ctx, group, view, a, action)
		}
	}
}

// reportFailedReloads adds to the reports of running tasks that their files are out of date.
func (w *Worker) reportFailedReloads() {
	for id, m := range w.memory {
		if m.Trouble == nil || m.Trouble.Reason.ID != ReasonReload {
			continue
		}
		if report, ok := w.lastReports[id]; ok && report.Reason.ID == "" {
			report.Reason = m.Trouble.Reason
			w.lastReports[id] = report
		}
	}
}

func (j *job) maintainContainers(ctx context.Context) (isStale bool, err error) {
	for _, c := range j.task.Spec.StartOrder() {
		id := containerID(j.task.ID, c.Name, j.task.Spec.Name, j.action.Attempt)
		if !slices.Contains(j.action.Containers, id) {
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
			return false, &reasonError{ReasonReload, false, fmt.Errorf("reload the files of %s: %w", c.Name, err)}
		}
		if now.Phase == Running {
			if err := j.postStart(ctx, c, id); err != nil {
				return false, err
			}
		}
	}
	return isStale, nil
}

// postStart runs the remaining post_start hooks of a container, and kills it if one fails.
func (j *job) postStart(ctx context.Context, c *manifest.Container, id string) error {
	err := j.runHooks(ctx, "post_start", c.PostStart, id, j.task.Spec.Update.Deadline.Std())
	if err == nil || ctx.Err() != nil {
		return err
	}
	return &reasonError{ReasonHook, true, errors.Join(err, j.cfg.Runtime.Stop(ctx, id, "SIGKILL", 0))}
}

// preStop runs the remaining pre_stop hooks of a container. A failure does not prevent the stop.
func (j *job) preStop(ctx context.Context, c *manifest.Container, id string) {
	if len(c.PreStop) == 0 {
		return
	}
	if now, err := j.cfg.Runtime.Get(ctx, id); err != nil || now.Phase != Running {
		return
	}
	if err := j.runHooks(ctx, "pre_stop", c.PreStop, id, j.task.Spec.StopGrace.Std()); err != nil && ctx.Err() == nil {
		j.log.Warn("hook failed; stopping the container", "task", j.task.ID, "err", j.task.Spec.MaskValues(err.Error()))
	}
}

// hookDir holds a file for each hook of the current attempt that has succeeded.
func (j *job) hookDir() string { return filepath.Join(j.taskDir(), "hooks") }

func (j *job) runHooks(
	ctx context.Context, kind string, hooks []manifest.LifecycleHook, id string, limit time.Duration,
) error {
	exec := func(ctx context.Context, id string, req ExecRequest) (int, error) {
		return j.execSealed(ctx, &j.task, id, req)
	}
	return hookRun{exec, j.hookDir(), kind, id, limit}.run(ctx, hooks)
}

// hookRun runs the hooks of one kind in one container.
type hookRun struct {
	exec      func(context.Context, string, ExecRequest) (int, error)
	dir       string // records the hooks that have succeeded; "" = nothing does
	kind      string
	container string
	limit     time.Duration // for all hooks together
}

func (r hookRun) run(ctx context.Context, hooks []manifest.LifecycleHook) error {
	deadline := time.Now().Add(r.limit)
	for i, h := range hooks {
		name := r.kind + strconv.Itoa(i)
		mark := filepath.Join(r.dir, r.container, name)
		if _, err := os.Stat(mark); r.dir != "" && !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		var out outputTail
		req := ExecRequest{
			Command: h.Command, User: h.User, WorkingDir: h.WorkingDir, Stdout: &out, Stderr: &out,
			Timeout: max(time.Until(deadline), 1), Once: name,
		}
		for _, key := range slices.Sorted(maps.Keys(h.Env)) {
			req.Env = append(req.Env, key+"="+h.Env[key])
		}
		switch code, err := r.exec(ctx, r.container, req); {
		case errors.Is(err, ErrNotFound): // the container has exited
			return nil
		case errors.Is(err, context.DeadlineExceeded):
			return fmt.Errorf("%s hook %d timed out after %s", r.kind, i+1, r.limit)
		case err != nil:
			return fmt.Errorf("%s hook %d: %w", r.kind, i+1, err)
		case code != 0:
			return fmt.Errorf("%s hook %d exited with %d%s", r.kind, i+1, code, out.lastLine())
		}
		if r.dir != "" {
			_ = os.MkdirAll(mark, 0o700) // without it, the hook runs again after an agent restart
		}
	}
	return nil
}
