package taskops

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Commands returns the command that admits an exec session.
func Commands(reviewer *admission.Reviewer) feature.Feature {
	admit := func(ctx context.Context, r feature.Request) (api.Result, error) { return admitExec(ctx, reviewer, r) }
	return feature.Feature{Operations: []feature.Operation{feature.Once(api.OpExec, admit)}}
}

// admitExec evaluates policy for the overrides of a session, and records it.
func admitExec(ctx context.Context, reviewer *admission.Reviewer, r feature.Request) (api.Result, error) {
	if r.Overrides != nil {
		task, exists := r.Leader.View().Tasks.Get(r.Task)
		if !exists {
			return api.Result{}, api.Conflictf("task %s has ended", r.Task)
		}
		if err := reviewer.CheckOverrides(ctx, &task.Value, r.Overrides); err != nil {
			return api.Result{}, err
		}
	}
	return r.InLoop(ctx, func(ctx context.Context, r feature.Request) (api.Result, error) {
		return r.CommitItems(ctx, manifest.Revision{}, "exec session started")
	})
}

// Containers runs commands in the containers of tasks, and inspects them, on any node.
type Containers struct{ feature.Host }

// Exec runs a command in a task's container. See [api.Live].
func (c Containers) Exec(ctx context.Context, req api.ExecRequest, streams api.ExecStreams) (int, error) {
	if req.Run {
		if err := c.awaitOneOff(ctx, req.Task); err != nil {
			return 0, err
		}
	}
	if remote, err := c.Peers.ForTask(ctx, c.View(), req.Task); err != nil {
		return 0, err
	} else if remote != nil {
		return remote.Exec(ctx, req, api.ClientStreams(streams))
	}
	if req.Signal != "" {
		return 0, c.Worker.SignalSession(req.LogID(), req.Signal)
	}
	code, err := c.execLocally(ctx, req, streams)
	if errors.Is(err, worker.ErrNotStarted) || errors.Is(err, runtime.ErrPermanent) {
		return code, api.Invalidf("%v", err)
	}
	return code, err
}

func (c Containers) execLocally(ctx context.Context, req api.ExecRequest, streams api.ExecStreams) (int, error) {
	overrides, err := req.Overrides()
	if err != nil {
		return 0, err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	session := taskrun.Session{
		ExecRequest: runtime.ExecRequest{
			Command: req.Command, Env: req.Env, User: req.User, WorkingDir: req.WorkingDir, TTY: req.TTY, ByOperator: true,
			Stdin: streams.Stdin, Stdout: streams.Stdout, Stderr: streams.Stderr, Resize: terminalSizes(ctx, req, streams),
		},
		ID: req.LogID(), Task: req.Task, Size: [2]uint16{req.Size.Columns, req.Size.Rows},
		Entrypoint: overrides.Entrypoint, Force: req.Force, Outlives: req.Session != "", Detach: req.Detach,
	}
	if req.Run {
		return c.Worker.RunSession(ctx, session)
	}
	container, err := c.findContainer(ctx, req.Task, req.Container)
	switch {
	case err != nil:
		return 0, err
	case container.Phase != runtime.Running && req.Container != "":
		return 0, api.Conflictf("container %s of task %s is not running now", req.Container, req.Task)
	case container.Phase != runtime.Running:
		return 0, api.Conflictf("task %s is not running (%s)", req.Task, container.Phase)
	case session.Outlives:
		session.Container = container.ID
		if code, err := c.Worker.RunSession(ctx, session); req.Detach || !errors.Is(err, worker.ErrNoSessions) {
			return code, err
		}
	}
	return c.Worker.Exec(ctx, container.ID, session.ExecRequest)
}

// terminalSizes delivers the first and all later sizes of a session's terminal until ctx ends.
func terminalSizes(ctx context.Context, req api.ExecRequest, streams api.ExecStreams) <-chan [2]uint16 {
	out := make(chan [2]uint16, 1)
	if req.Size.Columns > 0 {
		out <- [2]uint16{req.Size.Columns, req.Size.Rows}
	}
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case s, ok := <-streams.Resize:
				if !ok {
					return
				}
				select {
				case out <- [2]uint16{s.Columns, s.Rows}:
				case <-ctx.Done():
					return
				}
			}
		}
	}()
	return out
}

func (c Containers) findContainer(ctx context.Context, task, name string) (runtime.Container, error) {
	v := c.View()
	if _, ok := v.Tasks.Get(task); !ok {
		return runtime.Container{}, api.NotFoundf("task", task, v.Tasks.Keys())
	}
	container, err := c.Worker.Container(ctx, task, name)
	if errors.Is(err, runtime.ErrNotFound) {
		return container, api.Conflictf("%v", err)
	}
	return container, err
}

// Inspect returns the runtime's record of a task's container together with its cluster state. See
// [api.Live].
func (c Containers) Inspect(ctx context.Context, task string) (json.RawMessage, error) {
	return peer.Call(ctx, c.Peers.NodeOf(ctx, c.View(), task), peer.Method((*api.Client).Inspect), task, c.inspectLocally)
}

func (c Containers) inspectLocally(ctx context.Context, task string) (json.RawMessage, error) {
	container, err := c.findContainer(ctx, task, "")
	if err != nil {
		return nil, err
	}
	v := c.View()
	t, _ := v.Tasks.Get(task)
	r, _ := v.Reports.Get(task)
	spec, _ := v.Specs.Get(t.Value.Spec)
	return json.Marshal(struct {
		Task      state.Task        `json:"task"`
		Report    state.Report      `json:"report"`
		Spec      manifest.Service  `json:"spec"`
		Container runtime.Container `json:"container"`
		Logs      string            `json:"logs"`
	}{t.Value, r.Value, spec.Value.Service, container, filepath.Dir(c.Worker.LogDir(task, "x"))})
}

// awaitOneOff waits until the node of a one-off task knows it.
func (c Containers) awaitOneOff(ctx context.Context, id string) error {
	for {
		v := c.View()
		switch t, exists := v.Tasks.Get(id); {
		case !exists:
			return api.Conflictf("task %s was removed", id)
		case !converge.IsOneOff(&t.Value):
			return api.Invalidf("%s is not a one-off task", id)
		case t.Value.Node == c.ID || v.Reports.Has(id):
			return nil
		}
		select {
		case <-c.Changed(v.Index):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
