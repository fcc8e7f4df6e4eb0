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
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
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
	isNews := !o.isRoutine() && o.Kind != kindDeployed && r.now.Log.Sub(o.at) < reopenWindow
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
	for _, event := range r.view.Events.All() {
		isEnd := event.Value.Kind == converge.EventRestart || event.Value.Kind == converge.EventFail
		if !isEnd || event.Version <= e.Counted || state.ServiceKey(event.Value.Stack, event.Value.Service) != e.Subject {
			continue
		}
		if event.Value.Reason.Is(catalog.ClassCrash) && !event.Value.Time.Before(e.Began.Add(-time.Second)) {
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
	if isRecent := r.now.Wall.Sub(listened) < outageInterval; isRecent && listened.After(e.Latest) { // else it is about something else
		served = later(served, listened)
	}
	if !shouldServe || served.IsZero() {
		served = r.now.Wall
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
			isChecked := site.NotWatched == "" && !verdict.IsBehindLogin(&site, s.Sites)
			works[name] = site.Grade == state.SiteWorking && isChecked && !api.IsPreviewSource(s.Source)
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
