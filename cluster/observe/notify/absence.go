package notify

import (
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
	"github.com/gitopsd/gitopsd/cluster/status/journal"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file reports the absence of the leader.

// A server saves the log time ever more rarely while the log is idle. After a power cut, the unsaved time looks like
// part of the outage.
const (
	minUnsavedTime = 30 * time.Second
	maxUnsavedTime = 10 * time.Minute
)

// maxQuietStandstill is the longest period without a leader that is not reported. It covers a reboot.
const maxQuietStandstill = 5 * time.Minute

// bootLag is the longest time from an election until the nodes that have booted for it are registered.
const bootLag = 15 * time.Second

// addStandstills adds the long periods without a leader, during which nothing could be sent.
func (o *observation) addStandstills(v *state.View) {
	var previous time.Time
	for key, e := range v.Events.All() {
		at, _ := state.EventTime(key)
		unsaved := minUnsavedTime + min(at.Sub(previous), maxUnsavedTime)
		previous = at
		if e.Value.Reason.ID != catalog.ClusterStandstill {
			continue
		}
		saved := api.WallTime(v, at.Add(-time.Nanosecond)) // log time has stood still since
		length := e.Value.Time.Sub(saved) - unsaved
		o.standstills = append(o.standstills, standstillOf(v, e.Value, at, saved))
		if length <= maxQuietStandstill {
			continue
		}
		o.standstills[len(o.standstills)-1].sequence = e.Version
		why := state.Reason{ID: catalog.ClusterStandstill, Message: fmt.Sprintf(
			"Until %s UTC, a majority of the servers was off or cut off, unless the clock has jumped. "+
				"Nothing was deployed, backed up or reported meanwhile.", e.Value.Time.UTC().Format(time.DateTime))}
		title := "the cluster had no leader for at least " + formatSpan(length.Truncate(time.Minute))
		n := describe(kindNotice, api.NotifySeverityWarning, "", title, why)
		o.occurrences[standstills] = append(o.occurrences[standstills], occurrence{notification: n, at: e.At, sequence: e.Version})
	}
}

// standstillOf describes the time from saved to an event for the record. It is an outage if a node has booted then.
func standstillOf(v *state.View, e state.Event, at, saved time.Time) occurrence {
	n := notification{Time: e.Time, Severity: api.NotifySeverityWarning, Reason: e.Reason.ID, Title: "the cluster had no leader"}
	c := &api.Concern{Kind: api.ConcernCluster, Subject: "cluster", Cause: "nothing was watched; a power cut may have begun later"}
	if booted := bootedAround(v, at, journal.PowerCutWindow); len(bootedAround(v, at, bootLag)) > 0 {
		c.Severity = api.SeverityCritical
		n.Title = "node " + booted[0] + " was off"
		if len(booted) > 1 {
			n.Title = "nodes " + state.ListSome(booted) + " were off"
		}
	}
	return occurrence{notification: n, at: at, concern: c, length: e.Time.Sub(saved)}
}

// bootedAround returns the sorted names of the nodes that have booted for an election, or within some time after it.
func bootedAround(v *state.View, election time.Time, within time.Duration) (names []string) {
	for _, node := range v.Nodes.All() {
		if after := node.Value.Booted.Sub(election); after > -bootLag && after < within {
			names = append(names, node.Value.Name)
		}
	}
	slices.Sort(names)
	return names
}

// extendPowerCut adds to the latest power cut the nodes that have returned since, and the services that ran only on them.
func (r *recording) extendPowerCut() {
	if len(r.standstills) == 0 {
		return
	}
	cut := &r.standstills[len(r.standstills)-1]
	if cut.concern.Severity != api.SeverityCritical || r.now.Log.Sub(cut.at) > journal.PowerCutWindow+outageInterval {
		return
	}
	off, nodes := cut.Time.Add(-cut.length).UTC(), bootedAround(r.view, cut.at, journal.PowerCutWindow)
	if at := slices.IndexFunc(r.entries, func(e journal.Entry) bool { return e.ID == cut.entryID(standstills) }); at >= 0 {
		r.entries[at].Title = cut.Title
		r.entries[at].Severity = api.SeverityCritical
	}
	for _, name := range nodes {
		r.attribute("node "+name, off)
	}
	for key := range r.view.Services.All() {
		if stack, wasOff := ranOnlyOn(r.view, key, nodes, cut.at); wasOff && !r.attribute(key, off) {
			r.addAlert(newAlert(r.view, alerting.Alert{Concern: api.Concern{
				Kind: api.ConcernService, Severity: api.SeverityCritical, Reason: catalog.TaskLost, CausedBy: bootCause, Since: cut.Time,
				Subject: key, Stack: stack.Name, Source: stack.Source, Title: key + " is down", Cause: "its node was off",
			}}), true)
		}
	}
}

// attribute makes the first error of a subject since a power cut its effect, and reports whether there is one.
func (r *recording) attribute(subject string, off time.Time) bool {
	for i := range slices.Backward(r.entries) {
		if e := &r.entries[i]; e.Subject == subject && isError(e) && !e.EndedBefore(off.Add(time.Second)) {
			if e.Began.After(off) {
				e.CausedBy = bootCause
				e.Backdate(off)
			}
			return true
		}
	}
	return false
}

// ranOnlyOn reports whether a service had tasks that should run at a log time, and all were on some nodes or have
// been lost since.
func ranOnlyOn(v *state.View, service string, nodes []string, at time.Time) (stack state.Stack, ran bool) {
	for id, t := range v.TasksOf(service) {
		report, _ := v.Reports.Get(id)
		isLater := t.Value.Made.After(at)
		replacesLost := isLater && t.Value.Why.ID == catalog.TaskNodeGone
		shouldRun := t.Value.Desired == state.DesiredRun && !report.Value.HasFinished() && !v.ServiceSpec(t.Value.Spec).Job()
		if !shouldRun || isLater && !replacesLost {
			continue
		}
		e, _ := v.Stacks.Get(t.Value.Stack)
		wasOff := replacesLost || slices.Contains(nodes, v.NodeName(t.Value.Node))
		if stack, ran = e.Value, true; !wasOff || api.IsPreviewSource(stack.Source) {
			return stack, false
		}
	}
	return stack, ran
}
