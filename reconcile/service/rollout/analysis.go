package rollout

import (
	"cmp"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file evaluates analysis steps. The leader takes the measurements that are [Due] and records
// them with [Measured]. As in Argo Rollouts, exceeding failureLimit fails the rollout, and
// exceeding inconclusiveLimit waits for the user. A measurement error says nothing about the new
// version: it is retried, and reported if it persists.

// Finding is the result of one measurement.
type Finding string

// The findings.
const (
	Succeeded    Finding = "succeeded"
	Failed       Finding = "failed"
	Inconclusive Finding = "inconclusive"
	Unmeasured   Finding = "" // the measurement could not be taken

	// These do not count as measurements: there are too few requests so far.
	Collecting         Finding = "collecting"
	CollectingFailures Finding = "collecting-failures"
)

const (
	// errorLimit is the number of consecutive errors tolerated before the rollout asks for
	// attention (Argo's consecutiveErrorLimit).
	errorLimit = 4
	// errorRetryDelay is the longest wait before retrying after an error.
	errorRetryDelay = 10 * time.Second
	// collectPatience is how long one measurement collects requests before the rollout asks for attention.
	collectPatience = 15 * time.Minute
)

// Due returns the indexes of the metrics to measure now, and the time of the next measurement, or
// zero.
func Due(svc state.Service, target *manifest.Service, now time.Time) (due []int, wake time.Time) {
	isRotating := svc.FormerStable != "" && svc.Unrotated.ID == "" // the stable tasks are no measure meanwhile
	if !Canary(svc, target) || svc.Step == state.StepPaused || isRotating {
		return nil, time.Time{}
	}
	step := Steps(target)[svc.Stage].Analysis
	if verdict, _ := evaluateAnalysis(step, svc.Metrics); verdict != Unmeasured {
		return nil, time.Time{}
	}
	for i := range step {
		m := countsAt(svc.Metrics, i)
		if m.total() >= step[i].Count {
			continue
		}
		at, wait := cmp.Or(m.At, svc.StageAt), step[i].Interval.Std()
		if m.Errors > 0 {
			wait = min(wait, errorRetryDelay)
		}
		switch at = at.Add(wait); {
		case !now.Before(at):
			due = append(due, i)
		default:
			wake = plan.Earlier(wake, at)
		}
	}
	return due, wake
}

// Measured records a measurement of the metric at the given index. last describes it.
func Measured(svc *state.Service, target *manifest.Service, metric int, found Finding, last string, now time.Time) {
	list := make([]state.Metric, len(Steps(target)[svc.Stage].Analysis))
	copy(list, svc.Metrics)
	count(&list[metric], found, last, now)
	svc.Metrics = list
}

// count adds a measurement to a metric.
func count(m *state.Metric, found Finding, last string, now time.Time) {
	m.At, m.Last = now, last
	switch found {
	case Collecting, CollectingFailures:
		m.Sparse++
	case Succeeded:
		m.Succeeded++
	case Failed:
		m.Failed++
	case Inconclusive:
		m.Inconclusive++
	case Unmeasured:
		m.Errors++
		return
	}
	m.Errors = 0
	m.IsFailing = found == CollectingFailures
	if found != Collecting && !m.IsFailing {
		m.Sparse = 0
	}
}

func countsAt(list []state.Metric, i int) counts {
	if i < len(list) {
		return counts(list[i])
	}
	return counts{}
}

type counts state.Metric

// total returns the number of measurements, not counting errors.
func (c counts) total() int { return c.Succeeded + c.Failed + c.Inconclusive }

// evaluateAnalysis returns the result of an analysis and its reason. Unmeasured means still
// running.
func evaluateAnalysis(step []manifest.Metric, list []state.Metric) (Finding, state.Reason) {
	all, unclear := true, state.Reason{}
	for i := range step {
		of, m := &step[i], countsAt(list, i)
		why := func(what string, n, limit int) state.Reason {
			summary := fmt.Sprintf("%d of %d measurements %s", n, of.Count, what)
			return state.Reason{
				ID:      catalog.RolloutAnalysis,
				Message: fmt.Sprintf("analysis %s: %s (limit %d): %s", of.Name, summary, limit, m.Last),
				Cause:   state.Cause{Summary: summary},
			}
		}
		if m.Failed > of.FailureLimit {
			return Failed, why("failed", m.Failed, of.FailureLimit)
		}
		// Too little traffic never passes, whatever the limit.
		lacksTraffic := of.Traffic != "" && m.total() >= of.Count && m.Succeeded == 0
		if m.Inconclusive > of.InconclusiveLimit || lacksTraffic {
			unclear = why("were inconclusive", m.Inconclusive, of.InconclusiveLimit)
		}
		all = all && m.total() >= of.Count
	}
	switch {
	case unclear.ID != "":
		return Inconclusive, unclear
	case all:
		return Succeeded, state.Reason{}
	}
	return Unmeasured, state.Reason{}
}

// Analysis describes the progress of the current step's measurements, if any, and reports whether
// the step waits for the user.
func Analysis(svc state.Service, target *manifest.Service) (told string, waits bool) {
	step := Steps(target)[svc.Stage].Analysis
	if found, why := evaluateAnalysis(step, svc.Metrics); found == Inconclusive {
		return why.Message, true
	}
	for i := range step {
		m := countsAt(svc.Metrics, i)
		if told != "" {
			told += "; "
		}
		told += fmt.Sprintf("%s %d/%d", step[i].Name, m.total(), step[i].Count)
		if m.Failed > 0 {
			told += fmt.Sprintf(", %d failed", m.Failed)
		}
		if m.Errors > 0 {
			told += ", measurement error: " + m.Last
		} else if m.Sparse > 0 {
			told += ", " + m.Last
		}
		isQuiet := time.Duration(m.Sparse)*step[i].Interval.Std() >= collectPatience && m.Sparse > step[i].InconclusiveLimit
		waits = waits || m.Errors > errorLimit || isQuiet || m.IsFailing
	}
	return told, waits
}

// checkAnalysis reports whether the current analysis failed, and sets the service's reason if so.
func (m *machine) checkAnalysis() bool {
	svc := &m.out.Service
	if !m.canary {
		return false
	}
	found, why := evaluateAnalysis(Steps(&m.in.Target)[svc.Stage].Analysis, svc.Metrics)
	if found == Failed {
		svc.Reason = why
	}
	return found == Failed
}
