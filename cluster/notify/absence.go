package notify

import (
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file reports the absence of the leader, and keeps that of a machine to one message.

// Reasons of package cluster.
const (
	reasonStandstill   = "cluster.standstill"
	reasonAgentStopped = "node.agent-stopped"
)

// maxQuietStandstill is the longest period without a leader that is not reported. It covers a reboot.
const maxQuietStandstill = 5 * time.Minute

// addStandstills adds the long periods without a leader, during which nothing could be sent.
func (o observation) addStandstills(v *state.View) {
	const subject = "standstill/"
	for key, e := range v.Events.All() {
		if e.Value.Reason.ID != reasonStandstill {
			continue
		}
		at, _ := state.EventTime(key)
		began := api.WallTime(v, at.Add(-time.Nanosecond)) // log time has stood still since
		length := e.Value.Time.Sub(began)
		if length <= maxQuietStandstill {
			continue
		}
		why := state.Reason{ID: reasonStandstill, Message: fmt.Sprintf(
			"From %s UTC, a majority of the servers was off or cut off, unless the clock has jumped. "+
				"Nothing was deployed, backed up or reported meanwhile.", began.UTC().Format(time.DateTime))}
		n := describe(kindNotice, api.NotifySeverityWarning, "", "the cluster had no leader for "+formatSpan(length), why)
		o[subject] = signal{
			occurrences: append(o[subject].occurrences, occurrence{notification: n, at: e.At, sequence: e.Version}),
		}
	}
}

// withoutDepartures removes the concerns of the nodes that have just fallen silent, and those of their tasks. Within a
// minute, such a node is either back or reported as unreachable.
func (o observation) withoutDepartures(all []api.Concern, e api.Evidence) []api.Concern {
	isSilent := map[string]bool{}
	for _, node := range e.Nodes {
		isSilent[node.ID] = node.Unheard && node.Gone == nil
	}
	hasSilentTask := map[string]bool{} // by stack, and by service
	for i := range e.Stacks {
		for _, svc := range e.Stacks[i].Services {
			if slices.ContainsFunc(svc.Tasks, func(t reconcile.TaskStatus) bool { return isSilent[t.Node] }) {
				hasSilentTask[svc.Stack] = true
				hasSilentTask[state.ServiceKey(svc.Stack, svc.Name)] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(c api.Concern) bool {
		isEffect := c.IsWaiting() && hasSilentTask[c.Subject] || hasSilentTask[c.CausedBy]
		if isEffect {
			o.keepOpen(c.Stack)
		}
		return isEffect || c.Reason == reasonAgentStopped
	})
}
