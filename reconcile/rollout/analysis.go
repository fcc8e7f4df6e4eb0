package rollout

import (
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds the steps of a rollout that measure the new version. Who leads measures what is [Due] and records what came of it ([Measured]); Next only counts. The limits
// mean what they do in Argo Rollouts: more failures than failureLimit take the new version back at once, more inconclusive measurements than inconclusiveLimit are for a person
// to judge. A measurement that can't be made says nothing of the new version: it is tried again, and after a few of them a person is told.

// Finding is what one measurement says.
type Finding string

// The findings.
const (
	Succeeded    Finding = "succeeded"
	Failed       Finding = "failed"
	Inconclusive Finding = "inconclusive"
	Unmeasured   Finding = "" // it could not be made
)

const (
	// errorLimit is how many measurements in a row may not be possible before a rollout says that it waits for that: Argo's consecutiveErrorLimit.
	errorLimit = 4
	// retryError is when one is tried again at the latest, as Argo does it.
	retryError = 10 * time.Second
)

// Due lists the metrics, by their place in the step, that are to be measured now, and when the next one is; zero = none before something changes.
func Due(svc state.Service, target *manifest.Service, now time.Time) (due []int, wake time.Time) {
	if !Canary(svc, target) || svc.Step == state.StepPaused {
		return nil, time.Time{}
	}
	step := Steps(target)[svc.Stage].Analysis
	if verdict, _ := analysed(step, svc.Metrics); verdict != Unmeasured {
		return nil, time.Time{}
	}
	for i := range step {
		m := measured(svc.Metrics, i)
		if m.total() >= step[i].Count {
			continue
		}
		at, wait := m.At, step[i].Interval.Std()
		if at.IsZero() {
			at = svc.StageAt
		}
		if m.Errors > 0 {
			wait = min(wait, retryError)
		}
		switch at = at.Add(wait); {
		case !now.Before(at):
			due = append(due, i)
		case wake.IsZero() || at.Before(wake):
			wake = at
		}
	}
	return due, wake
}

// Measured records what a measurement found, in words, of the metric in that place of the step.
func Measured(svc *state.Service, target *manifest.Service, metric int, found Finding, last string, now time.Time) {
	list := make([]state.Metric, len(Steps(target)[svc.Stage].Analysis))
	copy(list, svc.Metrics)
	m := &list[metric]
	m.At, m.Last = now, last
	switch found {
	case Succeeded:
		m.Succeeded++
	case Failed:
		m.Failed++
	case Inconclusive:
		m.Inconclusive++
	case Unmeasured:
		m.Errors++
		svc.Metrics = list
		return
	}
	m.Errors = 0
	svc.Metrics = list
}

func measured(list []state.Metric, i int) counts {
	if i < len(list) {
		return counts(list[i])
	}
	return counts{}
}

type counts state.Metric

// total is how many measurements count.
func (c counts) total() int { return c.Succeeded + c.Failed + c.Inconclusive }

// analysed says what an analysis found, and of what it found that: Unmeasured = it goes on.
func analysed(step []manifest.Metric, list []state.Metric) (Finding, state.Reason) {
	all, unclear := true, state.Reason{}
	for i := range step {
		of, m := &step[i], measured(list, i)
		why := func(what string, n, limit int) state.Reason {
			return state.Reason{ID: ReasonAnalysis, Message: fmt.Sprintf("analysis %s: %d of %d measurements %s (limit %d): %s", of.Name, n, of.Count, what, limit, m.Last)}
		}
		if m.Failed > of.FailureLimit {
			return Failed, why("failed", m.Failed, of.FailureLimit)
		}
		if m.Inconclusive > of.InconclusiveLimit {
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

// Analysis tells how far the measurements of the step are that a rollout is in, and whether it waits for a person; empty = the step has none.
func Analysis(svc state.Service, target *manifest.Service) (told string, waits bool) {
	step := Steps(target)[svc.Stage].Analysis
	if found, why := analysed(step, svc.Metrics); found == Inconclusive {
		return why.Message, true
	}
	for i := range step {
		m := measured(svc.Metrics, i)
		if told != "" {
			told += "; "
		}
		told += fmt.Sprintf("%s %d/%d", step[i].Name, m.total(), step[i].Count)
		if m.Failed > 0 {
			told += fmt.Sprintf(", %d failed", m.Failed)
		}
		if m.Errors > 0 {
			told += ", measurement error: " + m.Last
		}
		waits = waits || m.Errors > errorLimit
	}
	return told, waits
}

// condemned says whether the analysis of the step took the new version back.
func (m *machine) condemned() bool {
	svc := &m.out.Service
	if !m.canary {
		return false
	}
	found, why := analysed(Steps(&m.in.Target)[svc.Stage].Analysis, svc.Metrics)
	if found == Failed {
		svc.Reason = why
	}
	return found == Failed
}

// Analyses says whether any step of a service's rollout measures something.
func Analyses(target *manifest.Service) bool {
	return slices.ContainsFunc(Steps(target), func(s manifest.CanaryStep) bool { return len(s.Analysis) > 0 })
}
