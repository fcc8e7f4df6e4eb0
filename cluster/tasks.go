package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Exec runs a command in a task's container. See [api.Live].
func (n *Node) Exec(ctx context.Context, req api.ExecRequest, streams api.ExecStreams) (int, error) {
	if req.Run {
		if err := n.awaitOneOff(ctx, req.Task); err != nil {
			return 0, err
		}
	}
	if remote, err := n.peers.ForTask(ctx, n.View(), req.Task); err != nil {
		return 0, err
	} else if remote != nil {
		return remote.Exec(ctx, req, api.ClientStreams(streams))
	}
	if req.Signal != "" {
		return 0, n.worker.SignalSession(req.LogID(), req.Signal)
	}
	code, err := n.execLocally(ctx, req, streams)
	if errors.Is(err, worker.ErrNotStarted) || errors.Is(err, runtime.ErrPermanent) {
		return code, api.Invalidf("%v", err)
	}
	return code, err
}

func (n *Node) execLocally(ctx context.Context, req api.ExecRequest, streams api.ExecStreams) (int, error) {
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
		return n.worker.RunSession(ctx, session)
	}
	c, err := n.findContainer(ctx, req.Task, req.Container)
	switch {
	case err != nil:
		return 0, err
	case c.Phase != runtime.Running && req.Container != "":
		return 0, api.Conflictf("container %s of task %s is not running now", req.Container, req.Task)
	case c.Phase != runtime.Running:
		return 0, api.Conflictf("task %s is not running (%s)", req.Task, c.Phase)
	case session.Outlives:
		session.Container = c.ID
		if code, err := n.worker.RunSession(ctx, session); req.Detach || !errors.Is(err, worker.ErrNoSessions) {
			return code, err
		}
	}
	return n.worker.Exec(ctx, c.ID, session.ExecRequest)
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

func (n *Node) findContainer(ctx context.Context, task, name string) (runtime.Container, error) {
	v := n.View()
	if _, ok := v.Tasks.Get(task); !ok {
		return runtime.Container{}, api.NotFoundf("task", task, control.Keys(v.Tasks))
	}
	c, err := n.worker.Container(ctx, task, name)
	if errors.Is(err, runtime.ErrNotFound) {
		return c, api.Conflictf("%v", err)
	}
	return c, err
}

// Inspect returns the runtime's record of a task's container together with its cluster state. See
// [api.Live].
func (n *Node) Inspect(ctx context.Context, task string) (json.RawMessage, error) {
	return peer.Call(ctx, n.peers.NodeOf(ctx, n.View(), task), peer.Method((*api.Client).Inspect), task, n.inspectLocally)
}

func (n *Node) inspectLocally(ctx context.Context, task string) (json.RawMessage, error) {
	c, err := n.findContainer(ctx, task, "")
	if err != nil {
		return nil, err
	}
	v := n.View()
	t, _ := v.Tasks.Get(task)
	r, _ := v.Reports.Get(task)
	spec, _ := v.Specs.Get(t.Value.Spec)
	return json.Marshal(struct {
		Task      state.Task        `json:"task"`
		Report    state.Report      `json:"report"`
		Spec      manifest.Service  `json:"spec"`
		Container runtime.Container `json:"container"`
		Logs      string            `json:"logs"`
	}{t.Value, r.Value, spec.Value.Service, c, filepath.Dir(n.worker.LogDir(task, "x"))})
}
