// Package taskops implements the commands that act on running services without a commit: stop and
// start, exec, the process list, file copies, consoles and port forwarding.
//
// A request about a task is forwarded to the task's node. Only exec runs a program in the container, so
// the other commands work with any image.
package taskops

import (
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/runtime"
)

type handlers struct{ feature.Host }

// New returns the feature.
func New(host feature.Host) feature.Feature {
	h := handlers{host}
	return feature.Feature{
		Controllers: []control.Controller{control.OnLeader("stopped-stacks", runHoldCleanup)},
		Operations: []feature.Operation{
			feature.On(api.Stop, stop),
			feature.On(api.Start, startUnlessEjected),
			feature.On(api.AbortEject, abortEjection),
			feature.On(api.RecordAccess, func(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
				return r.Commit(ctx, r.Reason)
			}),
		},
		Routes: []api.Route{
			api.ListProcesses.Handle(h.listProcesses),
			api.CopyFiles.Handle(h.copyFiles),
			api.Attach.Handle(h.attach),
			api.ForwardPort.Handle(h.forwardPort),
		},
	}
}

// locate authorizes and audits a session. It returns the task's node, or else its local process.
func (h handlers) locate(
	ctx context.Context, r api.Reader, access api.TaskAccess, what string,
) (remote *api.Client, pid int, err error) {
	if err := r.CheckTask(access.Task); err != nil {
		return nil, 0, err
	}
	r.AuditAccess(ctx, access, what)
	if remote, err = h.Peers.ForTask(ctx, h.View(), access.Task); remote != nil || err != nil {
		return remote, 0, err
	}
	v := h.View()
	task, _ := v.Tasks.Get(access.Task)
	spec, _ := v.Specs.Get(task.Value.Spec)
	name := cmp.Or(access.Container, task.Value.Service)
	for i := range spec.Value.Service.Containers {
		// The process of a sandbox may have the host's root directory and network.
		if c := &spec.Value.Service.Containers[i]; c.Name == name && c.Runtime != "" {
			return nil, 0, api.Invalidf("%s uses the runtime %s; use `gitopsctl exec` instead", access.Task, c.Runtime)
		}
	}
	context.AfterFunc(ctx, h.Worker.BeginAccess(access.Task)) // it ends with the request
	c, err := h.Worker.Container(ctx, access.Task, name)
	if errors.Is(err, runtime.ErrNotFound) || (err == nil && c.Phase != runtime.Running) {
		err = api.Conflictf("task %s has no running container %.100q; see `gitopsctl ps`", access.Task, name)
	}
	return nil, c.PID, err
}

// relay continues a session on another node.
func relay[In any](session api.Session[In], node *api.Client, request In) api.Transfer {
	return func(ctx context.Context, in io.Reader, out io.Writer) error {
		return session.Run(ctx, node, request, in, out)
	}
}
