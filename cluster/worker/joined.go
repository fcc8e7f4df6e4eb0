package worker

import (
	"maps"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file recreates one joined service while the rest of its task runs.

func joinedRequests(view *state.View, a *converge.Assignment) (out map[string]converge.JoinedRequest) {
	for _, c := range a.Spec.Containers[min(1, len(a.Spec.Containers)):] {
		if e, ok := converge.JoinedRequests.Get(view, state.ServiceKey(a.Stack, c.Name)); ok {
			if out == nil {
				out = map[string]converge.JoinedRequest{}
			}
			out[c.Name] = e.Value
		}
	}
	for i := 0; a.StopsRenewing && i < len(a.Renewing); i++ {
		if out == nil {
			out = map[string]converge.JoinedRequest{}
		}
		out[a.Renewing[i]] = converge.JoinedRequest{Restart: out[a.Renewing[i]].Restart, Stopped: true, Why: "stopped for its rollback"}
	}
	return out
}

// renewalWait has the ports whose clients wait while containers of a running task are replaced.
type renewalWait struct {
	ports []uint16
	until time.Time // zero until the new containers have started
}

// forgetReplacedImages makes a job look up the images of the containers that an update has changed since it last did.
func (m *taskMemory) forgetReplacedImages(j *taskrun.Job) {
	j.FormerImages = maps.Clone(j.Images)
	for name, renewal := range j.Task.Renewals {
		if j.Task.AwaitsRenewal(&j.Task.Last, name) || m.imageGens[name] != renewal.Gen {
			delete(j.Images, name)
		}
		if j.Task.AwaitsRenewal(&j.Task.Last, name) {
			j.Digests[name] = j.Task.Images[name]
		}
	}
}

// recordRenewal follows the result of an action of a task.
func (m *taskMemory) recordRenewal(j *taskrun.Job, out taskrun.Result, isCanceled bool) {
	for name := range out.Images {
		m.imageGens[name] = j.Task.Renewals[name].Gen
	}
	if m.troubledSpec = ""; out.Err != nil && len(j.Action.Names) > 0 {
		m.troubledSpec = j.Task.Task.Spec
	}
	switch j.Action.Verb {
	case converge.Prepare:
		if out.Err != nil || isCanceled {
			return
		}
		m.Prepared, m.NeedsTask = j.Task.Task.Spec, out.NeedsTask
		svc, _ := j.View.Services.Get(j.Task.Key())
		if ports := endpoints.OpenTCPPorts(&j.Task.Last); !m.NeedsTask && endpoints.MayWait(j.View, &svc.Value, &j.Task.Spec) {
			if svc.Value.Baseline != nil { // a failed version may have closed them
				ports = append(ports, endpoints.OpenTCPPorts(&state.Report{Sockets: &state.Sockets{Open: svc.Value.Baseline.Open}})...)
			}
			m.renewal = renewalWait{ports: slices.Compact(slices.Sorted(slices.Values(ports)))}
		}
	case converge.Replace:
		m.Prepared, m.renewal.until = "", time.Now().Add(state.WaitLimit)
		m.Renewed = nil
	}
}

// forgetRenewalTrouble drops the failures of updates that have been withdrawn.
func (w *Worker) forgetRenewalTrouble(assigned []converge.Assignment) {
	for i := range assigned {
		if m := w.memoryOf(assigned[i].ID); m.troubledSpec != "" && m.troubledSpec != assigned[i].Task.Spec {
			m.Trouble, m.troubledSpec = nil, ""
		}
	}
}

// renewedPorts returns the value of [reach.Pass.RenewedPorts], and when it changes by itself.
func (w *Worker) renewedPorts(assigned []converge.Assignment, now time.Time) (all map[string][]uint16, wake time.Time) {
	all = map[string][]uint16{}
	for i := range assigned {
		a := &assigned[i]
		wait, report := &w.memoryOf(a.ID).renewal, w.lastReports[a.ID]
		if !wait.until.IsZero() {
			open := endpoints.OpenTCPPorts(&report)
			wait.ports = slices.DeleteFunc(slices.Clone(wait.ports), func(port uint16) bool { return slices.Contains(open, port) })
		}
		isWithdrawn := wait.until.IsZero() && !a.IsRenewalPending(&report)
		hasExpired := !wait.until.IsZero() && !now.Before(wait.until)
		if len(wait.ports) == 0 || isWithdrawn || hasExpired || a.Desired != state.DesiredRun {
			*wait = renewalWait{}
			continue
		}
		all[a.ID], wake = wait.ports, earliest(wake, wait.until)
	}
	return all, wake
}
