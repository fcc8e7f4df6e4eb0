package notify

import (
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/journal"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file reports the absence of the leader.

const standstillSubject = "standstill/"

// A server saves the log time ever more rarely while the log is idle. After a power cut, the unsaved time looks like
// part of the outage.
const (
	minUnsavedTime = 30 * time.Second
	maxUnsavedTime = 10 * time.Minute
)

// maxQuietStandstill is the longest period without a leader that is not reported. It covers a reboot.
const maxQuietStandstill = 5 * time.Minute

// addStandstills adds the long periods without a leader, during which nothing could be sent.
func (o *observation) addStandstills(v *state.View) {
	var previous time.Time
	for key, e := range v.Events.All() {
		at, _ := state.EventTime(key)
		unsaved := minUnsavedTime + min(at.Sub(previous), maxUnsavedTime)
		previous = at
		if e.Value.Reason.ID != state.ReasonStandstill {
			continue
		}
		saved := api.WallTime(v, at.Add(-time.Nanosecond)) // log time has stood still since
		length := e.Value.Time.Sub(saved) - unsaved
		o.standstills = append(o.standstills, standstillOf(v, e.Value.Time, at, saved))
		if length <= maxQuietStandstill {
			continue
		}
		o.standstills[len(o.standstills)-1].sequence = e.Version
		why := state.Reason{ID: state.ReasonStandstill, Message: fmt.Sprintf(
			"Until %s UTC, a majority of the servers was off or cut off, unless the clock has jumped. "+
				"Nothing was deployed, backed up or reported meanwhile.", e.Value.Time.UTC().Format(time.DateTime))}
		title := "the cluster had no leader for at least " + formatSpan(length.Truncate(time.Minute))
		n := describe(kindNotice, api.NotifySeverityWarning, "", title, why)
		long := occurrence{notification: n, at: e.At, sequence: e.Version}
		o.occurrences[standstillSubject] = append(o.occurrences[standstillSubject], long)
	}
}

// standstillOf describes the time from saved to ended for the record. It is an outage if the only node has booted then.
func standstillOf(v *state.View, ended, at, saved time.Time) occurrence {
	c := &api.Concern{Kind: api.ConcernCluster, Subject: "cluster", Cause: "nothing was watched; after a power cut, the period can be shorter"}
	n := notification{Time: ended, Severity: api.NotifySeverityWarning, Reason: reasonStandstill, Title: "the cluster had no leader"}
	if node := rebootedNode(v, at, recordPause); node != "" {
		c.Kind = api.ConcernNode
		c.Subject = node
		c.Severity = api.SeverityCritical
		n.Title = node + " was off"
	}
	return occurrence{notification: n, at: at, concern: c, length: ended.Sub(saved)}
}

// rebootedNode returns the subject of the only node, if its boot ID has changed near a log time.
func rebootedNode(v *state.View, at time.Time, within time.Duration) string {
	for _, e := range v.Nodes.All() {
		if v.Nodes.Len() == 1 && at.Sub(e.Value.Booted).Abs() < within {
			return "node " + e.Value.Name
		}
	}
	return ""
}
