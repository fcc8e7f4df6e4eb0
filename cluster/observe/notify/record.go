package notify

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
	"github.com/gitopsd/gitopsd/cluster/status/journal"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file keeps the record of incidents. Unlike a topic, it needs no destination and outlives the incident.

const (
	recordPause    = 5 * time.Second
	outageInterval = 15 * time.Second // an outage can end without a log entry
	reopenWindow   = 10 * time.Minute
	briefOutage    = 10 * time.Second // a service that always returns within it is failing, and not down
	maxOfStack     = 50
	maxOfCluster   = 200           // incidents without a stack
	maxSpans       = 200           // of a site
	standstills    = "standstill/" // the subject of their notifications
	bootCause      = "cluster"     // the subject of a standstill, which explains the faults after a boot
)

func (n notifier) record(ctx context.Context, leader control.Leader) error {
	work := periodic.Work{Name: "incidents", Log: leader, WakesOn: periodic.AnyChange, Pause: recordPause}
	return work.Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		items, interval := Record(v, v, n.gather(v), leader.Now().Log)
		return interval, control.ProposeAll(ctx, leader, actor, items)
	})
}

// recording applies one observation to the record.
type recording struct {
	*observation
	stored, view *state.View
	entries      []journal.Entry // the latest first
	present      map[string]bool // by ID; false for an entry that is still reported, but has ended
	items        []state.Item
	interval     time.Duration
}

// Record returns the changes that bring the record of incidents in stored up to date with v, and when more may be due
// without a change of v, or zero. The two views differ only in a simulation.
func Record(stored, v *state.View, e api.Evidence, logTime time.Time) ([]state.Item, time.Duration) {
	e.Now = e.Now.UTC()
	r := recording{observation: observe(v, e, logTime), stored: stored, view: v, present: map[string]bool{}}
	r.entries = journal.Read(stored, "")
	r.occurrences[standstills] = r.standstills
	for subject, all := range r.occurrences {
		for i := range all {
			r.addOccurrence(subject, &all[i])
		}
	}
	for _, a := range slices.Concat(r.alerts, r.crashes, flappingAlerts(v)) {
		r.addAlert(a, slices.Contains(r.crashes, a))
	}
	r.extendPowerCut()
	for i := range r.entries {
		r.advance(&r.entries[i])
	}
	oldest := e.Now.Add(-journal.Retention)
	r.watchSites(e.Stacks, r.trim(oldest), oldest)
	return r.items, r.interval
}

// isError reports whether the notification of an entry is an error, and not a warning.
func isError(e *journal.Entry) bool {
	return e.Severity != api.SeverityWarning && e.Reason != catalog.ClusterStandstill
}

// entryOf describes a concern. Its notification decides whether it is an error or a warning.
func entryOf(key incidentKey, c api.Concern, n notification) journal.Entry {
	c = c.Described()
	if c.Severity != api.SeverityCritical {
		c.Severity = api.Severity(n.Severity)
	}
	d := journal.Description{
		Kind: c.Kind, Subject: c.Subject, Reason: n.Reason, Severity: c.Severity, Stack: n.Stack, Source: c.Source,
		Task: n.Task, Commit: n.Commit, Title: toLine(n.Title, maxTitle), Cause: toLine(c.Cause, maxText/2),
	}
	fault := journal.Fault{Description: d, Count: 1, MarginSeconds: int(c.Margin.Std().Seconds())}
	return journal.Entry{Fault: fault, Topic: key.subject, Part: key.part}
}

// addOccurrence records a recent rollback or standstill, or a warning that is sent once.
func (r *recording) addOccurrence(subject string, o *occurrence) {
	id := o.entryID(subject)
	isFault := o.Severity != api.NotifySeverityInfo && o.Kind != kindDeployed && o.Reason != catalog.ImageAvailable
	isNews := isFault && r.now.Log.Sub(o.at) < reopenWindow
	if !isNews || slices.ContainsFunc(r.entries, func(e journal.Entry) bool { return e.ID == id }) {
		return
	}
	c := *cmp.Or(o.concern, &api.Concern{Kind: api.ConcernFeature, Subject: cmp.Or(o.Stack, "cluster"), Cause: o.Message})
	stack, _ := r.view.Stacks.Get(o.Stack)
	c.Source = stack.Value.Source
	e := entryOf(incidentKey{subject: subject}, c, o.notification)
	e.ID = id
	e.Sequence = o.sequence
	e.Ended = api.WallTime(r.view, o.at).UTC()
	e.Began = e.Ended.Add(-o.length)
	e.Latest = e.Began
	e.Seconds = int(o.length.Seconds())
	if e.Delivery = r.deliveryOf(&e, o.at); o.concern != nil || hasFired(e.Delivery) {
		r.entries = append([]journal.Entry{e}, r.entries...)
	}
}

func (o *occurrence) entryID(subject string) string {
	return o.Stack + "/" + shortHash(fmt.Sprint(subject, o.at.UnixNano(), o.sequence))
}

// flappingAlerts returns the warnings of repeated blips, which only the topics know.
func flappingAlerts(v *state.View) (all []*alert) {
	for name, t := range topics.All(v) {
		if _, service, isOfBlips := strings.Cut(name, "/"+blipPrefix); isOfBlips && t.Value.Open != nil {
			c := api.Concern{Kind: api.ConcernFeature, Subject: service}
			all = append(all, &alert{Alert: alerting.Alert{Concern: c}, key: incidentKey{subject: blipPrefix + service}, problem: *t.Value.Open})
		}
	}
	return all
}

// addAlert records an error, a crash that may be over, or a warning that is sent.
func (r *recording) addAlert(a *alert, mayBeOver bool) {
	next := entryOf(a.key, a.Concern, a.problem.notification)
	isSame := func(e journal.Entry) bool {
		return incidentKey{e.Topic, e.Part} == a.key && isError(&e) == isError(&next)
	}
	e := &journal.Entry{}
	if at := slices.IndexFunc(r.entries, isSame); at >= 0 {
		e = &r.entries[at]
	}
	isServing := a.IsServing || a.Reason == catalog.TaskOOM && a.Severity != api.SeverityCritical // the concern outlasts the kill
	isOver := mayBeOver || isServing
	next.CausedBy = r.causeOf(a)
	began, isCovered := r.startOf(a, e, next.CausedBy)
	wasOpen := e.ID != "" && e.Ended.IsZero()
	isMilder := wasOpen && !next.Severity.AtLeast(e.Severity)
	isNew := false
	switch {
	case wasOpen && next.CausedBy == bootCause && e.CausedBy != bootCause: // a later boot does not explain it
		r.present[e.ID] = r.present[e.ID] || !isOver && e.Lasts()
		return
	case e.Lasts() && !e.Severity.AtLeast(next.Severity): // it has served in part so far
		e.Restart(r.now.Wall)
	case e.Lasts(), isMilder && !isOver, isOver && isCovered && (wasOpen || isServing && e.Reason == a.Reason):
	case isOver && isCovered, a.Inherited, !isError(&next) && !hasFired(r.deliveryOf(&next, r.now.Log)):
		return
	case !wasOpen && r.isIntended(a, began):
		r.interval = outageInterval
		return
	case wasOpen, r.continues(e, &next, began):
		isNew = true
		e.Begin(began)
	default:
		r.entries = append([]journal.Entry{next}, r.entries...)
		e = &r.entries[0]
		e.ID = e.Stack + "/" + shortHash(fmt.Sprint(a.key, next.Severity, began.UnixNano()))
		e.Began = began
		e.Restart(began)
	}
	r.refine(e, &next, a, isNew && !mayBeOver)
	r.present[e.ID] = r.present[e.ID] || !isOver && !isMilder
}

// startOf returns when the fault of an alert began, and whether the last entry of its subject has that start already.
func (r *recording) startOf(a *alert, e *journal.Entry, cause string) (began time.Time, isCovered bool) {
	ended := e.Last().Ended
	covers := func(at time.Time) bool { return at.Before(ended.Add(time.Second)) }
	began = cmp.Or(a.Since.UTC(), r.now.Wall)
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
	case !a.IsWaiting() && (isClearer || a.IsCrash() || e.Reason != next.Reason):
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

// advance updates the delivery of an entry, ends it once its concern has gone, and stores what has changed.
func (r *recording) advance(e *journal.Entry) {
	_, isReported := r.present[e.ID]
	isOfService := e.Kind == api.ConcernService && isError(e)
	if isReported || e.Ended.IsZero() || e.Delivery == queued {
		e.Delivery = r.deliveryOf(e, r.now.Log)
	}
	if isOfService && (isReported || e.Ended.IsZero()) {
		r.countCrashes(e)
	}
	if e.Lasts() && !r.present[e.ID] {
		r.endOutage(e, isOfService)
	}
	if isStillFailing := isOfService && r.IsFailing(e.Subject); e.Ended.IsZero() && !isStillFailing {
		e.Ended = e.Last().Ended
	}
	if e.Ended.IsZero() && isError(e) && e.Kind != api.ConcernDeployment && e.Kind != api.ConcernSource {
		r.interval = outageInterval
	}
	if !journal.Entries.Has(r.stored, e.ID, *e) {
		r.items = append(r.items, state.Item{journal.Entries.Set(e.ID, *e)})
	}
}

// countCrashes adds those that an entry has not counted yet.
func (r *recording) countCrashes(e *journal.Entry) {
	for _, event := range r.crashEvents[e.Subject] {
		if event.Version > e.Counted && !event.Value.Time.Before(e.Began.Add(-time.Second)) {
			e.Crashes++
			e.Counted = event.Version
		}
	}
}

// endOutage leaves the last outage open while a service that should run has yet to serve.
func (r *recording) endOutage(e *journal.Entry, isOfService bool) {
	origin := alerting.Origin{Kind: e.Kind, Subject: e.Subject, Reason: e.Reason, Stack: e.Stack}
	served := r.ServedAgain(origin, e.Latest.Truncate(time.Second))
	svc, exists := r.view.Services.Get(e.Subject)
	shouldServe := isOfService && exists && !r.IsMeantToStop(e.Subject)
	listened, isOpening := r.ListenedAt(origin)
	if shouldServe && (isOpening || served.IsZero() && (svc.Value.Hold != "" || r.EndingOf(origin) == alerting.Unknown)) {
		return
	}
	if !shouldServe || served.IsZero() {
		served = r.now.Wall
	}
	if r.now.Wall.Sub(listened) < 2*recordPause { // an older one is about something else
		served = later(served, listened)
	}
	e.End(served)
	isLong := func(s journal.Span) bool { return s.Ended.Sub(s.Began) > briefOutage }
	if returnsAtOnce := !slices.ContainsFunc(e.Outages, isLong); returnsAtOnce && e.Crashes > 1 {
		e.Title = e.Subject + " is failing"
		e.Severity = api.SeverityError
	}
}

// trim removes old entries, if the pass writes anyway. It returns until when the record of each stack is incomplete.
func (r *recording) trim(oldest time.Time) map[string]time.Time {
	counts, lost := map[string]int{}, map[string]time.Time{}
	for _, e := range r.entries {
		counts[e.Stack]++
		hasRoom := counts[e.Stack] <= maxOfStack || e.Stack == "" && counts[""] <= maxOfCluster
		if len(r.items) == 0 || e.Ended.IsZero() || hasRoom && !e.EndedBefore(oldest) {
			continue
		}
		if stored, _ := journal.Entries.Get(r.stored, e.ID); journal.Entries.Has(r.stored, e.ID, e) { // else this pass writes it
			r.items = append(r.items, state.Item{journal.Entries.Delete(e.ID, stored.Version)})
			lost[e.Stack] = later(lost[e.Stack], e.Ended)
		}
	}
	return lost
}

// watchSites updates the periods in which each site is known to have worked.
func (r *recording) watchSites(stacks []status.StackStatus, lost map[string]time.Time, oldest time.Time) {
	sites, works := map[string]journal.WatchedSite{}, map[string]bool{}
	for name, e := range journal.Coverage.All(r.stored) {
		sites[name] = e.Value
	}
	for _, s := range stacks {
		for _, site := range s.Sites { // a request through a proxy follows the direct one
			name := state.ServiceKey(s.Name, site.Service) + "/" + site.URL
			works[name] = site.Grade == state.SiteWorking && site.NotWatched == "" && !api.IsPreviewSource(s.Source)
			sites[name] = journal.WatchedSite{Stack: s.Name, Source: s.Source, Service: site.Service, URL: site.URL}
		}
	}
	for name, site := range sites {
		before, _ := journal.Coverage.Get(r.stored, name)
		site.Watched = r.extend(before.Value.Watched, works[name], lost[site.Stack])
		isRecent := slices.ContainsFunc(site.Watched, func(s journal.Span) bool { return !s.EndedBefore(oldest) })
		if !isRecent && before.Version != 0 && len(r.items) > 0 {
			r.items = append(r.items, state.Item{journal.Coverage.Delete(name, before.Version)})
		} else if !slices.Equal(site.Watched, before.Value.Watched) {
			r.items = append(r.items, state.Item{journal.Coverage.Set(name, site)})
		}
	}
}

// extend begins or ends the last span of a site, and leaves out standstills and all time before from.
func (r *recording) extend(before []journal.Span, works bool, from time.Time) (spans []journal.Span) {
	for _, span := range before {
		for _, gap := range r.standstills {
			if span.Ended.IsZero() && gap.Time.After(span.Began) && !gap.Time.After(r.now.Wall) {
				span.Ended = later(span.Began, gap.Time.Add(-gap.length))
			}
		}
		if span.Ended.IsZero() && !works {
			span.Ended = r.now.Wall
		}
		if span.Began = later(span.Began, from); !span.EndedBefore(from) {
			spans = append(spans, span)
		}
	}
	if works && (len(spans) == 0 || !spans[len(spans)-1].Ended.IsZero()) {
		spans = append(spans, journal.Span{Began: r.now.Wall})
	}
	return spans[max(0, len(spans)-maxSpans):]
}
