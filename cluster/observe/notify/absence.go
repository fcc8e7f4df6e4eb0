package notify

import (
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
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
	var booted []string
	for _, node := range v.Nodes.All() {
		if at.Sub(node.Value.Booted).Abs() < bootLag {
			booted = append(booted, node.Value.Name)
		}
	}
	if len(booted) > 0 {
		c.Severity = api.SeverityCritical
		n.Title = "node " + booted[0] + " was off"
	}
	if len(booted) > 1 {
		n.Title = "nodes " + state.ListSome(booted) + " were off"
	}
	return occurrence{notification: n, at: at, concern: c, length: e.Time.Sub(saved)}
}
