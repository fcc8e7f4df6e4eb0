package worker

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// startAction starts an action of a task, unless one is in progress.
func (w *Worker) startAction(
	ctx context.Context, group *sync.WaitGroup, view *state.View, a *converge.Assignment, action converge.Action,
) {
	m := w.memoryOf(action.Task)
	if m.Busy || action.Verb == converge.Create && w.isRemovingDataOf(view, action.Task) {
		return
	}
	m.Busy = true
	j := taskrun.Job{
		Host: &w.host, Action: action, Images: maps.Clone(m.images), Nets: maps.Clone(w.networks),
		NetworkErrs: w.networkErrors, View: view, LateHooks: &sync.WaitGroup{}, Sources: maps.Clone(m.sources),
	}
	if m.hostNames != nil {
		j.HostNames = *m.hostNames
	}
	if a != nil {
		j.Task, j.Credentials = *a, max(m.credentials, state.CredentialsOf(&a.Task, &a.Last))
		j.Digests = w.knownDigests(view, a.ID)
		m.forgetReplacedImages(&j)
		if action.Verb == converge.Remove && m.keeps != nil {
			j.Keeps, j.SetKeeps = *m.keeps, func(kept state.Traffic) { w.setKeeps(ctx, m, kept) }
		}
		if st, ok := view.Stacks.Get(a.Stack); ok {
			j.Source, j.Policy = st.Value.Source, st.Value.Wanted.Verdict.Policy
			if st.Value.Applied != nil {
				j.Stack = view.ReleaseOfTask(&st.Value, &a.Task).Stack
			}
		}
		e, _ := view.Nodes.Get(w.cfg.Node)
		j.Node = e.Value
		j.Secret = func(s manifest.SecretUse) (state.Secret, bool) {
			_, e, ok := view.SecretOf(s)
			// The leader of an older version seals only the latest value for a new node.
			if newest, _ := view.Secrets.Get(s.Secret); e.Value.Keys[w.cfg.Node] == nil &&
				newest.Value.Keys[w.cfg.Node] != nil {
				return newest.Value, true
			}
			return e.Value, ok
		}
		j.Ports, j.Instances = w.reach.NewPorts(view, a), w.instancesFor(view, a)
		if a.Last.Attempt == 0 { // afterward they are its own
			j.Ports = append(j.Ports, reach.DynamicPorts(a)...)
		}
	}
	if action.Verb == converge.Kill {
		m.Unwell(action.Attempt, &j.Task.Spec)
	}
	if action.Verb == converge.Renew {
		m.NoteRenewal(action)
	}
	touched := slices.Clone(action.Containers)
	for _, c := range j.Task.Spec.Containers {
		touched = append(touched, taskrun.ContainerID(j.Task.ID, c.Name, j.Task.Spec.Name, action.Attempt))
	}
	actionCtx := ctx
	if slices.Contains([]converge.Verb{converge.Pull, converge.Attach, converge.Create, converge.Prepare}, action.Verb) {
		actionCtx, m.preparing = newPreparation(ctx, w.lastReports[action.Task].Reason)
		if action.Verb == converge.Prepare {
			m.preparing.spec = j.Task.Task.Spec
		}
	}
	group.Go(func() {
		began := time.Now()
		out := j.Perform(actionCtx)
		w.log.Debug("task action ended", "task", action.Task, "action", string(action.Verb), "took", time.Since(began))
		out.Err = w.host.MaskError(&j.Task, out.Err)
		hookWarning := j.HookWarning()
		isCanceled := actionCtx.Err() != nil
		if isCanceled {
			out.Err = nil // a canceled action is not a failure of the task
		}
		if ctx.Err() != nil {
			return
		}
		w.post(ctx, func() {
			w.recordResult(action, &j.Task.Spec, m, out)
			m.recordRenewal(&j, out, isCanceled)
			m.sources = j.Sources
			if action.Attempt > 0 {
				m.hookWarning = hookWarning
			}
			if out.Err == nil && !isCanceled {
				m.credentials = j.CredentialsAfter()
			}
			if action.Verb == taskrun.VerbMaintain && out.Err == nil {
				m.noteStale(out.IsStale, action.Attempt)
			}
			if t := &j.Task; out.DrainErr != nil {
				w.pendingEvents = append(w.pendingEvents, state.Event{
					Kind: converge.EventTrouble, Stack: t.Stack,
					Service: t.Service, Task: t.ID, Revision: t.Revision,
					Reason: state.Reason{
						ID:      taskrun.ReasonUndrained,
						Message: "was stopped before draining finished: " + t.Spec.MaskValues(out.DrainErr.Error()),
					},
				})
			}
			w.queueVolumeRecords(j.FoundVolumes)
			w.markChanged(touched...)
		})
		j.LateHooks.Wait()
		if late := j.HookWarning(); late.ID != hookWarning.ID && late.ID != "" {
			w.post(ctx, func() { m.hookWarning = late })
		}
	})
}

// recordResult records the result of an action in the task's memory.
func (w *Worker) recordResult(a converge.Action, spec *manifest.Service, m *taskMemory, out taskrun.Result) {
	m.Busy = false
	if m.preparing != nil {
		m.preparing.cancel()
		m.preparing = nil
	}
	for name, img := range out.Images {
		m.images[name] = img
		if m.Images == nil {
			m.Images = map[string]string{}
		}
		m.Images = maps.Clone(m.Images)
		m.Images[name] = img.Digest
	}
	switch a.Verb {
	case converge.Attach:
		m.Network = true
	case converge.Create:
		m.Network = true
		m.Health, m.Beside, m.Why, m.Takes, m.TakeWhy = state.HealthUnknown, nil, "", state.HealthUnknown, ""
		m.NeverPassed = nil
	case converge.Remove, converge.Reap:
		m.Network = out.Err != nil
	}
	if out.Err == nil {
		m.Trouble = nil
		return
	}
	t := taskrun.Classify(a.Verb, out.Err)
	t.Reason.Message = spec.MaskValues(t.Reason.Message)
	isWaiting := t.Reason.Cause.Code == state.CauseSurvivedKill // the next stop sees the exit at once
	if m.Trouble != nil && !isWaiting {
		t.Count = m.Trouble.Count
	}
	t.Count++
	t.At = time.Now()
	m.Trouble = &t
	awaitsData := t.Reason.ID == catalog.VolumeDataMissing || t.Reason.ID == catalog.VolumeMissing && !t.Fault
	if awaitsData && t.Count > maxDataBackoff {
		t.Count = maxDataBackoff
		return
	}
	w.log.Warn("task action failed", "task", a.Task, "action", string(a.Verb), "err", t.Reason.Message)
}
