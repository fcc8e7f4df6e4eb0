package rollout

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// New values skip the steps of a rollout, so a review runs the analysis afterward. Its failure rolls nothing back,
// because the former value may have been revoked.

// ReviewMetrics returns the metrics of all steps.
func ReviewMetrics(target *manifest.Service) (all []manifest.Metric) {
	for _, step := range Steps(target) {
		all = append(all, step.Analysis...)
	}
	return all
}

// needsMeasurement reports whether a metric of a review is unfinished. One that has failed is measured until it passes.
func needsMeasurement(of *manifest.Metric, m counts) bool {
	hasNoData := time.Duration(m.Errors)*of.Interval.Std() >= collectPatience
	return m.Failed > of.FailureLimit || m.total() < of.Count && !hasNoData
}

// IsReviewOpen reports whether a review has failed or is unfinished.
func IsReviewOpen(r *state.Review, target *manifest.Service) bool {
	for i, of := range ReviewMetrics(target) {
		if needsMeasurement(&of, countsAt(r.Metrics, i)) {
			return true
		}
	}
	return false
}

// ReviewDue is [Due] for the review of a service. The first measurement waits for one interval, in which the errors of
// a revoked value leave the window of a query.
func ReviewDue(r *state.Review, target *manifest.Service, now time.Time) (due []int, wake time.Time) {
	for i, of := range ReviewMetrics(target) {
		m := countsAt(r.Metrics, i)
		switch at := cmp.Or(m.At, r.Since).Add(of.Interval.Std()); {
		case r.Since.IsZero() || !needsMeasurement(&of, m):
		case now.Before(at):
			wake = plan.Earlier(wake, at)
		default:
			due = append(due, i)
		}
	}
	return due, wake
}

// Reviewed returns a review with one more measurement, or nil once all have been taken and none has failed.
func Reviewed(r state.Review, target *manifest.Service, metric int, found Finding, last string, now time.Time) *state.Review {
	metrics := ReviewMetrics(target)
	list := make([]state.Metric, len(metrics))
	copy(list, r.Metrics)
	m := &list[metric]
	hasFailed := m.Failed > metrics[metric].FailureLimit
	if hasFailed && found == Succeeded {
		*m = state.Metric{Succeeded: metrics[metric].Count}
	}
	if hasFailed && found == Unmeasured { // the failure is still the last word
		last = m.Last
	}
	count(m, found, last, now)
	r.Metrics = list
	if !IsReviewOpen(&r, target) && !slices.ContainsFunc(list, func(m state.Metric) bool { return m.Errors > 0 }) {
		return nil
	}
	return &r
}

// ReviewResult returns the failure of a review, or else a note on a metric that cannot be measured, or nothing.
func ReviewResult(r *state.Review, target *manifest.Service) (why state.Reason, hasFailed bool) {
	change := cmp.Or(r.Trigger.String(), "a new secret")
	for i, of := range ReviewMetrics(target) {
		switch m := countsAt(r.Metrics, i); {
		case m.Failed > of.FailureLimit:
			return plan.Reasonf(catalog.RolloutAnalysis, "analysis %s fails with %s: %s", of.Name, change, m.Last), true
		case m.Errors > 0:
			why = plan.Reasonf(catalog.RolloutAnalysis, "analysis %s has no result for %s: %s", of.Name, change, m.Last)
		}
	}
	return why, false
}
