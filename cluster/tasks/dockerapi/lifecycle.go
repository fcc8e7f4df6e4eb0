package dockerapi

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/moby/sys/signal"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// changeTimeout bounds the wait for a task to start, or to stop after its grace period.
	changeTimeout = 5 * time.Minute
	// auditWindow is the period in which identical signals and commands are recorded once.
	auditWindow = 10 * time.Minute
	// maxFormerIDs is for how many replacements of a service's tasks a container's ID stays valid.
	maxFormerIDs = 32
)

// auditSalt keeps API users from using up the request ID of a later audit event.
var auditSalt = api.NewRequestID()

// findSuccessor resolves the ID of a replaced container, because Docker keeps IDs across restarts.
func (r *request) findSuccessor(ref string) *instance {
	if len(ref) < shortIDLength || requireControl(r.view, r.client.task) != nil {
		return nil
	}
	for _, c := range r.containers {
		t := c.task
		for gen := t.Gen - 1; gen > 0 && gen >= t.Gen-maxFormerIDs; gen-- {
			id := objectID("container", state.TaskID(t.Stack, t.Service, t.Slot, gen), c.spec.Name)
			if hasIDPrefix(&instance{identity: identity{id: id}}, ref) {
				return c
			}
		}
	}
	return nil
}

// call has the leader authorize, audit and apply a call, and waits until this node sees the result.
func (c *client) call(ctx context.Context, target *instance, call api.DockerCall) error {
	call.Caller = c.task
	t := target.task
	if err := authorize(c.View(), call, t.ID); err != nil {
		return err
	}
	op := api.CallDocker.With(api.Operation{Stack: t.Stack, Service: t.Service, Task: t.ID, Actor: "task/" + c.task}, call)
	op.ID = api.NewRequestID()
	if call.Verb == verbExec || call.Verb == verbKill {
		op.ID = manifest.Hash([]any{auditSalt, t.ID, call, time.Now().Truncate(auditWindow)})
	}
	ctx, cancel := context.WithTimeout(ctx, ioTimeout)
	defer cancel()
	_, err := c.Backend.Operate(ctx, op)
	if api.KindOf(err) == api.Denied {
		record := api.Operation{Kind: api.RecordRefusal.Kind, Stack: t.Stack, Actor: op.Actor}
		record.Reason = "Docker API " + call.Verb + " " + t.Key() + ": denied by policy"
		record.ID = manifest.Hash([]any{auditSalt, record, time.Now().Truncate(auditWindow)})
		if _, err := c.Backend.Operate(ctx, record); err != nil {
			c.Logger.Warn("failed to add to the audit trail", "task", c.task, "err", err)
		}
	}
	return err
}

// await responds with status 204 when the container's slot has reached a state.
func (r *request) await(c *instance, what string, isDone func(*state.View) bool) error {
	ctx, cancel := context.WithTimeout(r.Context(), c.task.spec.StopGrace.Std()+changeTimeout)
	defer cancel()
	if !control.Until(ctx, r.client.State, isDone) {
		return api.Unknownf("%s has not %s yet; see `gitopsctl status`", c.name, what)
	}
	r.w.WriteHeader(http.StatusNoContent)
	return nil
}

func (r *request) stopContainer() error {
	c, err := r.findContainer()
	if err != nil {
		return err
	}
	if r.view.Tasks.Ref(c.task.ID) == nil {
		r.w.WriteHeader(http.StatusNotModified)
		return nil
	}
	if err := r.client.call(r.Context(), c, api.DockerCall{Verb: verbStop}); err != nil {
		return err
	}
	// A backup follows, so the other tasks of the slot must be gone too.
	hold := state.Hold{Targets: []state.HoldTarget{{Service: c.task.Service, Node: c.task.Node, Slot: c.task.Slot}}}
	return r.await(c, "stopped", func(v *state.View) bool {
		_, isHeld := state.Holds.Get(v, holdNameOf(c.task.ID))
		return !isHeld || !slices.ContainsFunc(tasksOfSlot(v, c.task), func(t state.Task) bool {
			return hold.Stops(t) && (t.Desired == state.DesiredStop || len(deployment.UnstoppedTasks(v, t.Stack, hold)) > 0)
		})
	})
}

func tasksOfSlot(v *state.View, of *task) (tasks []state.Task) {
	for _, e := range v.TasksIn(state.SlotKey(of.Key(), of.Slot)) {
		if of.Slot != 0 || e.Value.Node == of.Node {
			tasks = append(tasks, e.Value)
		}
	}
	return tasks
}

func (r *request) startContainer() error   { return r.replace(verbStart) }
func (r *request) restartContainer() error { return r.replace(verbRestart) }

// replace gives a container's slot a new task. If the service is held otherwise, it starts later.
func (r *request) replace(verb string) error {
	c, err := r.findContainer()
	if err != nil {
		return err
	}
	switch _, isHeld := state.Holds.Get(r.view, holdNameOf(c.task.ID)); {
	case isHeld:
		verb = verbStart
	case verb == verbStart && c.state() != "exited":
		r.w.WriteHeader(http.StatusNotModified)
		return nil
	default:
		verb = verbRestart
	}
	if err := r.client.call(r.Context(), c, api.DockerCall{Verb: verb}); err != nil {
		return err
	}
	return r.await(c, "started", func(v *state.View) bool {
		return len(deployment.HoldsOn(v, c.task.Stack, c.task.Service)) > 0 ||
			slices.ContainsFunc(tasksOfSlot(v, c.task), func(t state.Task) bool {
				report, _ := v.Reports.Get(t.ID)
				return t.ID != c.task.ID && t.Desired == state.DesiredRun && report.Value.StartedUnix != 0
			})
	})
}

func (r *request) killContainer() error {
	c, err := r.findContainer()
	if err != nil {
		return err
	}
	name := cmp.Or(r.FormValue("signal"), "KILL")
	if _, err := signal.ParseSignal(name); err != nil {
		return api.Invalidf("unknown signal %.20q; use a name such as HUP", name)
	}
	if err := r.client.call(r.Context(), c, api.DockerCall{Verb: verbKill, Detail: name}); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), ioTimeout)
	defer cancel()
	request := api.SignalRequest{Task: c.task.ID, Container: c.spec.Name, Signal: name}
	_, err = peer.Call(ctx, r.client.Peers.NodeOf(ctx, r.view, c.task.ID), api.SignalTask.Call, request, r.client.signalLocally)
	if err == nil {
		r.w.WriteHeader(http.StatusNoContent)
	}
	return err
}

func (s *server) serveSignal(ctx context.Context, _ api.Reader, q api.SignalRequest) (struct{}, error) {
	return s.signalLocally(ctx, q)
}

func (s *server) signalLocally(ctx context.Context, q api.SignalRequest) (struct{}, error) {
	c, err := s.Worker.Container(ctx, q.Task, q.Container)
	if err != nil || c.Phase != runtime.Running {
		return struct{}{}, api.Conflictf("container %.100s of task %.200s is not running", q.Container, q.Task)
	}
	return struct{}{}, s.Worker.Signal(ctx, c.ID, q.Signal)
}
