package notify

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
	"github.com/gitopsd/gitopsd/cluster/status/journal"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file decides whether an alert begins an entry of the record, is another outage of one, or continues its last.

// sighting relates an alert to the last entry of its subject, which is empty if there is none.
type sighting struct {
	*alert
	last, next *journal.Entry
	began      time.Time
	isCovered  bool // the entry has that failure already
	isServing  bool // the concern outlasts the failure
	isOver     bool
}

func (r *recording) sight(a *alert, mayBeOver bool) sighting {
	s := sighting{alert: a, last: &journal.Entry{}, next: new(entryOf(a.key, a.Concern, a.problem.notification))}
	isSame := func(e journal.Entry) bool {
		return incidentKey{e.Topic, e.Part} == a.key && isError(&e) == isError(s.next)
	}
	if at := slices.IndexFunc(r.entries, isSame); at >= 0 {
		s.last = &r.entries[at]
	}
	s.next.CausedBy = r.causeOf(a)
	s.began, s.isCovered = r.startOf(a, s.last, s.next.CausedBy)
	s.isServing = a.IsServing || a.Reason == catalog.TaskOOM && a.Severity != api.SeverityCritical
	s.isOver = mayBeOver || s.isServing
	return s
}

func (s sighting) isOpen() bool { return s.last.ID != "" && s.last.Ended.IsZero() }

func (s sighting) isMilder() bool { return s.isOpen() && !s.next.Severity.AtLeast(s.last.Severity) }

// isOfLaterBoot reports whether a boot would explain the alert, had its incident not begun earlier.
func (s sighting) isOfLaterBoot() bool {
	return s.isOpen() && s.next.CausedBy == bootCause && s.last.CausedBy != bootCause
}

// isKnown reports whether the alert belongs to the entry, but is no new outage.
func (s sighting) isKnown() bool {
	isPast := s.isOver && s.isCovered && (s.isOpen() || s.isServing && s.last.Reason == s.Reason)
	return s.last.Lasts() || s.isMilder() && !s.isOver || isPast
}

// isSentWarning reports whether a destination has got a warning. The pause of a canary is none.
func (r *recording) isSentWarning(s sighting) bool {
	return !s.IsPause && hasFired(r.deliveryOf(s.next, r.now.Log))
}

// firstSeen returns when a destination first saw an alert, which is before it was sent, or else the present.
func (r *recording) firstSeen(a *alert) time.Time {
	first := r.now.Wall
	for name := range destinations.All(r.view) {
		t, _ := topics.Get(r.view, name+"/"+a.key.subject)
		if sent := t.Value.Incidents[a.key.part].Sent; sent != nil && !sent.Time.IsZero() && sent.Time.Before(first) {
			first = sent.Time
		}
	}
	return first
}

// addAlert records an error, a crash that may be over, or a warning that is sent.
func (r *recording) addAlert(a *alert, mayBeOver bool) {
	s := r.sight(a, mayBeOver)
	e, next, isOutage, isNew := s.last, s.next, !s.isOver && !s.isMilder(), false
	switch {
	case s.isOfLaterBoot():
		r.present[e.ID] = r.present[e.ID] || !s.isOver && e.Lasts()
		return
	case e.Lasts() && !e.Severity.AtLeast(next.Severity): // it has served in part so far
		e.Restart(r.now.Wall)
	case s.isKnown():
	case s.isOver && s.isCovered, a.Inherited, !isError(next) && !r.isSentWarning(s):
		return
	case !s.isOpen() && r.isIntended(a, s.began):
		r.interval = outageInterval
		return
	case s.isOpen(), r.continues(e, next, s.began):
		before := e.Count
		e.Begin(s.began)
		isNew = !mayBeOver && e.Count > before
	default:
		r.entries = append([]journal.Entry{*next}, r.entries...)
		e = &r.entries[0]
		e.ID = e.Stack + "/" + shortHash(fmt.Sprint(a.key, next.Severity, s.began.UnixNano()))
		e.Began = s.began
		e.Restart(s.began)
	}
	r.refine(e, next, a, isNew)
	r.present[e.ID] = r.present[e.ID] || isOutage
}

// startOf returns when the fault of an alert began, and whether the last entry of its subject has that start already.
func (r *recording) startOf(a *alert, e *journal.Entry, cause string) (began time.Time, isCovered bool) {
	ended := e.Last().Ended
	covers := func(at time.Time) bool { return at.Before(ended.Add(time.Second)) }
	began = cmp.Or(a.Since.UTC(), r.now.Wall)
	if a.Since.IsZero() && a.Severity == api.SeverityWarning {
		began = r.firstSeen(a)
	}
	isExact := !a.Failed.IsZero() && (covers(began) || a.Failed.Before(began)) // a streak of failures has one Since
	if isExact {
		began = a.Failed
	}
	switch isCovered = covers(began); {
	case isCovered && isExact: // it is the same failure
		began = ended
	case isCovered, began.After(r.now.Wall), !isExact && began.Equal(a.Reported): // a lost task's last report may be days old
		began = r.now.Wall
	}
	if cause == bootCause {
		began = later(r.offSince(began), ended)
	}
	return began, isCovered
}

// refine gives an entry the title of its worst alert, and the cause of its latest.
func (r *recording) refine(e, next *journal.Entry, a *alert, isNewOutage bool) {
	if report, _ := r.view.Reports.Get(a.Task); a.IsCrash() && !a.Failed.IsZero() && report.Value.Ended.ID == a.Reason {
		next.Cause = toLine(report.Value.Ended.Message, maxText/2) // without the counts and plans of that moment
	}
	isClearer := !a.IsWaiting() && (isNewOutage || catalog.Lookup(e.Reason).Is(catalog.ClassWaiting))
	switch {
	case isClearer && e.Severity == next.Severity, !e.Severity.AtLeast(next.Severity):
		e.Description = next.Description
	case isClearer, a.IsCrash(), !a.IsWaiting() && a.Site == "" && e.Reason != next.Reason: // a site shows only a symptom
		e.Reason, e.Cause, e.Task = next.Reason, next.Cause, next.Task
		e.Commit = cmp.Or(next.Commit, e.Commit)
	}
	if a.Margin > 0 && e.Count == 1 { // a site check knows better than the errors that came before it
		e.MarginSeconds = max(e.MarginSeconds, int((e.Began.Sub(a.Since) + a.Margin.Std()).Seconds()))
	}
	e.CausedBy = cmp.Or(e.CausedBy, next.CausedBy)
}

// causeOf returns the subject of the incident that explains an alert, or "".
func (r *recording) causeOf(a *alert) string {
	isBooting := func(g alerting.Grace) bool { return g.For == alerting.MaxGrace }
	var booted time.Time
	for i := range r.standstills {
		booted = later(booted, r.standstills[i].Time)
	}
	isChanged := !booted.IsZero() && r.hasDeployedSince(a.Stack, booted)
	switch {
	case a.CausedBy != "" || len(a.Suspects) > 0:
		return cmp.Or(a.CausedBy, cmp.Or(a.Suspects...))
	case a.Kind == api.ConcernFeature && r.byKey[incidentKey{healthPrefix + a.Stack, a.Subject}] != nil:
		return a.Subject // a second sign of the same outage
	case slices.ContainsFunc(a.Graces, isBooting) && !isChanged:
		return bootCause
	}
	return ""
}

// hasDeployedSince reports whether a stack has begun a deployment after a wall time. Its faults then have a new cause.
func (r *recording) hasDeployedSince(stack string, since time.Time) bool {
	e, exists := r.view.Stacks.Get(stack)
	return exists && api.WallTime(r.view, e.Value.Outcome.Started).After(since)
}

// offSince returns when the nodes went off whose boot a fault directly follows, or else when the fault began.
func (r *recording) offSince(began time.Time) time.Time {
	for i := range r.standstills {
		gap := &r.standstills[i]
		if gap.concern.Severity == api.SeverityCritical && began.Sub(gap.Time).Abs() < bootLag {
			return gap.Time.Add(-gap.length)
		}
	}
	return began
}

// continues reports whether a fault that begins at a time is another occurrence of an entry that has ended.
func (r *recording) continues(e, next *journal.Entry, began time.Time) bool {
	return began.Sub(e.Ended) < reopenWindow && hasSameCause(e, next) && !r.hasDeployedSince(e.Stack, e.Ended)
}

// hasSameCause reports whether a fault that returns continues an entry. The first sign of a crash may be a restart.
func hasSameCause(e, next *journal.Entry) bool {
	isCrash := func(reason string) bool {
		return reason != catalog.TaskOOM && catalog.Lookup(reason).Is(catalog.ClassCrash)
	}
	isRestart := catalog.Lookup(e.Reason).Is(catalog.ClassCrash) && catalog.Lookup(next.Reason).Is(catalog.ClassWaiting)
	isRepeated := (e.Reason == next.Reason || isRestart) && next.CausedBy != bootCause // each boot is its own cause
	return e.CausedBy == next.CausedBy && (isRepeated || isCrash(e.Reason) && isCrash(next.Reason))
}

// isIntended reports whether a stop explains an alert. A site still fails for a while after the stop has ended.
func (r *recording) isIntended(a *alert, began time.Time) bool {
	isOld := a.Site != "" && r.now.Wall.Sub(began) > alerting.MaxGap
	return r.now.Log.Before(a.IntendedUntil) || isOld && slices.ContainsFunc(status.NeededServices(r.view)(a.Subject), func(key string) bool {
		svc, _ := r.view.Services.Get(key)
		return svc.Value.Hold == state.HoldStopped || r.now.Log.Sub(svc.At) < 2*alerting.MaxGap
	})
}
