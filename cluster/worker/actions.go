package worker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/reach"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/manifest/filetemplate"
)

// job is an action with copies of all its inputs, so that its goroutine touches none of the loop's state.
type job struct {
	*Worker
	action       converge.Action
	task         converge.Assignment
	stack        manifest.Stack
	source       string
	policy       string
	node         state.Node // the record of this node
	images       map[string]Image
	digests      map[string]string // known digests by container
	nets         map[string]network.Network
	networkErrs  map[string]error // why a network could not be created
	secret       func(manifest.SecretUse) (state.Secret, bool)
	ports        []network.Port // host ports of the service that are not published yet
	foundVolumes []state.Volume // volumes that the images declare

	instances map[string][]filetemplate.Instance // for its templates
	hostNames string                             // see taskMemory.hostNames

	view        *state.View // at the start, so that all values of an action are from one lease
	credentials uint64      // log index of the leased credentials that the task had then
}

// actionResult is what an action adds to the memory of its task.
type actionResult struct {
	err      error
	images   map[string]Image
	isStale  bool  // a template has changed that needs a restart
	drainErr error // the task was stopped before its drain command succeeded
}

// startAction starts an action of a task, unless one is in progress.
func (w *Worker) startAction(
	ctx context.Context, group *sync.WaitGroup, view *state.View, a *converge.Assignment, action converge.Action,
) {
	m := w.memoryOf(action.Task)
	if m.Busy || action.Verb == converge.Create && w.isRemovingDataOf(view, action.Task) {
		return
	}
	m.Busy = true
	j := job{
		Worker: w, action: action, images: maps.Clone(m.images), nets: maps.Clone(w.networks),
		networkErrs: w.networkErrors, view: view,
	}
	if m.hostNames != nil {
		j.hostNames = *m.hostNames
	}
	if a != nil {
		j.task, j.credentials = *a, max(m.credentials, state.CredentialsOf(&a.Task, &a.Last))
		j.digests = w.knownDigests(view, a.ID)
		if st, ok := view.Stacks.Get(a.Stack); ok {
			j.source, j.policy = st.Value.Source, st.Value.Wanted.Verdict.Policy
			if st.Value.Applied != nil {
				j.stack = view.ReleaseOfTask(&st.Value, &a.Task).Stack
			}
		}
		e, _ := view.Nodes.Get(w.cfg.Node)
		j.node = e.Value
		j.secret = func(s manifest.SecretUse) (state.Secret, bool) {
			_, e, ok := view.SecretOf(s)
			// The leader of an older version seals only the latest value for a new node.
			if newest, _ := view.Secrets.Get(s.Secret); e.Value.Keys[w.cfg.Node] == nil &&
				newest.Value.Keys[w.cfg.Node] != nil {
				return newest.Value, true
			}
			return e.Value, ok
		}
		j.ports, j.instances = w.reach.NewPorts(view, a), w.instancesFor(view, a)
		if a.Last.Attempt == 0 { // afterward they are its own
			j.ports = append(j.ports, reach.DynamicPorts(a)...)
		}
	}
	if action.Verb == converge.Kill {
		m.Unwell(action.Attempt, &j.task.Spec)
	}
	if action.Verb == converge.Renew {
		m.NoteRenewal(action)
	}
	touched := slices.Clone(action.Containers)
	for _, c := range j.task.Spec.Containers {
		touched = append(touched, containerID(j.task.ID, c.Name, j.task.Spec.Name, action.Attempt))
	}
	actionCtx := ctx
	if action.Verb == converge.Pull || action.Verb == converge.Create {
		actionCtx, m.preparing = newPreparation(ctx, w.lastReports[action.Task].Reason)
	}
	group.Go(func() {
		began := time.Now()
		out := j.perform(actionCtx)
		w.log.Debug("task action ended", "task", action.Task, "action", string(action.Verb), "took", time.Since(began))
		out.err = w.maskError(&j.task, out.err)
		isCanceled := actionCtx.Err() != nil
		if isCanceled {
			out.err = nil // a canceled action is not a failure of the task
		}
		if ctx.Err() != nil {
			return
		}
		w.post(ctx, func() {
			w.recordResult(action, &j.task.Spec, m, out)
			if out.err == nil && !isCanceled {
				m.credentials = j.credentialsAfter()
			}
			if action.Verb == verbMaintain && out.err == nil {
				m.noteStale(out.isStale, action.Attempt)
			}
			if t := &j.task; out.drainErr != nil {
				w.pendingEvents = append(w.pendingEvents, state.Event{
					Kind: converge.EventTrouble, Stack: t.Stack,
					Service: t.Service, Task: t.ID, Revision: t.Revision,
					Reason: state.Reason{
						ID:      ReasonUndrained,
						Message: "was stopped before draining finished: " + t.Spec.MaskValues(out.drainErr.Error()),
					},
				})
			}
			w.queueVolumeRecords(j.foundVolumes)
			w.markChanged(touched...)
		})
	})
}

// recordResult records the result of an action in the task's memory.
func (w *Worker) recordResult(a converge.Action, spec *manifest.Service, m *taskMemory, out actionResult) {
	m.Busy = false
	if m.preparing != nil {
		m.preparing.cancel()
		m.preparing = nil
	}
	for name, img := range out.images {
		m.images[name] = img
		if m.Images == nil {
			m.Images = map[string]string{}
		}
		m.Images = maps.Clone(m.Images)
		m.Images[name] = img.Digest
	}
	switch a.Verb {
	case converge.Create:
		m.Network = true
		m.Health, m.Beside, m.Why, m.Takes, m.TakeWhy = state.HealthUnknown, nil, "", state.HealthUnknown, ""
		m.NeverPassed = nil
	case converge.Remove, converge.Reap:
		m.Network = out.err != nil
	}
	if out.err == nil {
		m.Trouble = nil
		return
	}
	t := classify(a.Verb, out.err)
	t.Reason.Message = spec.MaskValues(t.Reason.Message)
	if m.Trouble != nil {
		t.Count = m.Trouble.Count
	}
	t.Count++
	t.At = time.Now()
	m.Trouble = &t
	awaitsData := t.Reason.ID == ReasonDataMissing || t.Reason.ID == ReasonVolume && !t.Fault
	if awaitsData && t.Count > maxDataBackoff {
		t.Count = maxDataBackoff
		return
	}
	w.log.Warn("task action failed", "task", a.Task, "action", string(a.Verb), "err", t.Reason.Message)
}

func (j *job) perform(ctx context.Context) actionResult {
	if j.action.Verb == converge.Create {
		if err := j.awaitHostPaths(ctx); err != nil {
			return actionResult{err: err}
		}
	}
	if err := j.checkData(); err != nil {
		return actionResult{err: err}
	}
	switch j.action.Verb {
	case converge.Pull:
		return j.prepareData(ctx, j.fetchInputs(ctx, j.pull(ctx)))
	case converge.Create:
		return j.prepareData(ctx, j.create(ctx))
	case converge.Renew:
		return j.renew(ctx)
	case converge.Start:
		return actionResult{err: j.start(ctx)}
	case converge.Kill, converge.Stop:
		return actionResult{err: j.stopContainers(ctx, j.action.Containers)}
	case converge.Remove:
		j.drainProxies(ctx)
		if !j.drainBalanced(ctx) {
			j.drainConnections(ctx)
		}
		undrained := j.runDrainCommand(ctx)
		if ctx.Err() != nil { // the agent is exiting, and the task keeps working
			return actionResult{err: ctx.Err()}
		}
		return actionResult{err: j.remove(ctx), drainErr: undrained}
	case verbMaintain:
		isStale, err := j.maintainContainers(ctx)
		return actionResult{err: err, isStale: isStale}
	case converge.Limit:
		return actionResult{err: j.updateLimits(ctx)}
	case converge.Resume:
		return actionResult{err: j.forEach(j.action.Containers, func(id string) error {
			return j.cfg.Inspector.Resume(ctx, id)
		})}
	case converge.Reap:
		return actionResult{err: j.reap(ctx)}
	}
	return actionResult{err: fmt.Errorf("unknown action %s", j.action.Verb)}
}

func (j *job) forEach(ids []string, f func(string) error) error {
	var errs []error
	for _, id := range ids {
		errs = append(errs, f(id))
	}
	return errors.Join(errs...)
}
