package sites

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file requests the sites of a task that does not pass the health check of its image. While the task may still be
// starting, only a working answer counts.

// findUnready returns that task of a target's service, or nil. A withheld one gets only its trials.
func (r *round) findUnready(t *discovery.Target) *state.Task {
	task := imagecheck.FindUnpassed(r.v, t.Service)
	if task == nil || t.Kind == discovery.KindClients || nodes.IsAbsent(r.v, task.Node) {
		return nil
	}
	isWithheld := slices.Contains(lookup.Service(r.v, t.Service).Withheld, task.Gen)
	if isTrial := t.Task != ""; isTrial && t.Task != task.ID || !isTrial && isWithheld {
		return nil
	}
	return task
}

// isEarly reports whether the request for a target goes to a task that may still be starting.
func (r *round) isEarly(t *discovery.Target, unready *state.Task) bool {
	if unready == nil || t.Proxy != "" {
		return false
	}
	report := lookup.Report(r.v, unready.ID)
	if isTrial := t.Task != ""; isTrial {
		return !IsDueForTrial(lookup.Service(r.v, t.Service), report)
	}
	return !imagecheck.HasFailed(report)
}

// isDueUnready reports whether a site is requested because its task is not ready.
func (r *round) isDueUnready(t *discovery.Target, w *watch, unready *state.Task) bool {
	if unready == nil {
		return false
	}
	report := r.v.Reports.Ref(unready.ID)
	isDirect := t.Proxy == "" && (t.Route == nil || t.Task != "")
	if !isDirect && !imagecheck.HasFailed(&report.Value) {
		return false
	}
	if w.sent.Before(report.At) {
		return true
	}
	return r.isAfter(w.sent.Add(unreadyDelay(w.sent.Sub(report.At))))
}

// discardsEarly reports whether the answer to an early request leaves the record as it is. Another one that does not
// work only says that no task is ready.
func (r *round) discardsEarly(t *discovery.Target, s *state.Site, w *watch) bool {
	tried := *s
	tried.Answer = w.open.answer
	if tried.Answer == state.AnswerNoRoute {
		tried.Answer = notFound
	}
	switch {
	case !w.open.isEarly, (&evidence{Site: &tried, target: t, isChanging: true}).grade() == state.SiteWorking:
		return false
	case s.IsTrial, w.open.isExtra && (w.open.attempt == "" || s.ServedBy != w.open.attempt):
		return true
	}
	if own := endpoints.Find(r.v, endpoints.Observer{}, t.Service); own.WaivedCheck == "" && !isOff(own) {
		w.open.answer = state.AnswerNoTask
	}
	return false
}
