package routing

import (
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network/ingress"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file finds the pages that worked before a deployment and fail ever since, whatever the route's other pages do.

const (
	minPageErrors  = 10              // in a row
	lapsedLifetime = 5 * time.Minute // of a record, so that notifications see it
)

// pageWatch follows the failing pages of one route on one node.
type pageWatch struct {
	pages        map[uint64]watchedPage // by ID; nil before the first observation
	recoveries   uint64
	wasExplained bool
	deployment   time.Time // its start, at the last observation
	record       *state.RouteFault
	lapsed       time.Time // log time
}

type watchedPage struct {
	explained uint64           // errors up to the end of the last deployment or interruption
	fault     state.RouteFault // zero until it is reported
}

// observe updates the record. stored is what the Raft log has of it, and now is the log time.
func (w *pageWatch) observe(
	stats ingress.RouteStats, o state.Outcome, stored state.RouteFault, now time.Time, isInterrupted func() bool,
) {
	isExplained := o.Kind == "" || len(stats.FailingPages) > 0 && isInterrupted()
	isAccepted := w.record != nil && stored.Page == state.PageAccepted && stored.Path == w.record.Path
	pages := map[uint64]watchedPage{}
	var record *state.RouteFault
	for _, p := range stats.FailingPages {
		page := w.pages[p.ID]
		if isExplained || w.wasExplained || w.pages == nil || !w.deployment.Equal(o.Started) {
			page.explained = p.Errors
		}
		sinceStart := now.Sub(o.Started)
		workedAtStart := p.FirstWorked > sinceStart && p.FirstFailed <= sinceStart+idleCountInterval
		errors := p.Errors - page.explained
		switch {
		case w.pages == nil && stored.Page != "" && stored.Page != state.PageLapsed && stored.Path == p.Path:
			page.fault = stored // the agent has restarted
		case page.fault.Page == state.PageFailing && isAccepted && w.record.Page == state.PageFailing:
			page.fault.Page = state.PageAccepted
		case page.fault.Page == state.PageFailing && errors > 0 && !page.fault.Deployment.Equal(o.Started):
			page.fault.Deployment, page.fault.IsInherited = o.Started, true
		case page.fault.Page == "" && errors >= minPageErrors && workedAtStart && now.Sub(o.Ended) < regressionHorizon:
			_, service, _ := strings.Cut(stats.Service, "/")
			page.fault = state.RouteFault{
				Service: service, URL: stats.URL, Deployment: o.Started, Failed: errors, Requests: errors,
				Path: p.Path, Page: state.PageFailing,
			}
		}
		pages[p.ID] = page
		if page.fault.Page != "" && (record == nil || record.Page != state.PageFailing) {
			record = &page.fault
		}
	}
	w.setRecord(record, stats.Recoveries > w.recoveries, now)
	w.pages, w.recoveries, w.wasExplained = pages, stats.Recoveries, isExplained
	w.deployment = o.Started
}

// setRecord keeps the record of a page for a while if its errors have ended without a good answer.
func (w *pageWatch) setRecord(next *state.RouteFault, hasRecovered bool, now time.Time) {
	switch {
	case next != nil || w.record == nil:
		w.record = next
	case w.record.Page == state.PageFailing && !hasRecovered:
		w.record.Page = state.PageLapsed
		w.lapsed = now
	case w.record.Page != state.PageLapsed || now.Sub(w.lapsed) > lapsedLifetime:
		w.record = nil
	}
}

// observePages lets a failing page replace the regression of the whole route, so that the concern ends with that page.
func (w *routeWatch) observePages(
	stats ingress.RouteStats, o state.Outcome, stored state.RouteFault, now time.Time, isInterrupted func() bool,
) {
	w.pages.observe(stats, o, stored, now, isInterrupted)
	if r := w.pages.record; r != nil && r.Page != state.PageLapsed {
		w.rise.regression = nil
		w.rise.until = time.Time{}
	}
}
