package notify

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/verdict"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file keeps quiet about the tasks and sites that start with their node.

// withoutStarts removes the concerns that a starting node explains.
func (o observation) withoutStarts(v *state.View, all []api.Concern, e api.Evidence) []api.Concern {
	nodes := startingNodes(v, e)
	if len(nodes) == 0 {
		return all
	}
	isAffected := stacksNeeding(nodes, e.Stacks)
	for stack, isStarting := range isAffected {
		if isStarting { // its doubted site may give another answer for a moment
			o[noticePrefix+api.ReasonSiteUnproven+"/"+stack] = signal{unsettled: true}
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(c api.Concern) bool {
		isOfSite := c.Reason == reconcile.ReasonRouteErrors && c.Update == "" || c.Reason == api.ReasonSiteUnproven
		mayLoadCertificate := c.Reason == verdict.ReasonSiteCertificate
		isStarting := isAffected[c.Stack] && (c.IsWaiting() || isOfSite || mayLoadCertificate) && !strings.HasPrefix(c.CausedBy, "node ")
		if isStarting {
			o.keepOpen(c.Stack)
			o[noticePrefix+c.Reason+"/"+c.Stack] = signal{unsettled: true}
		}
		return isStarting
	})
}

// startingNodes returns the IDs of the nodes that have just booted, or have just got their tasks back after a lost link.
func startingNodes(v *state.View, e api.Evidence) (ids []string) {
	for i := range e.Nodes {
		if node := &e.Nodes[i]; node.HasJustBooted(e.Now) { // both times are wall times
			ids = append(ids, node.ID)
		}
	}
	for _, event := range v.Events.All() {
		isReturn := event.Value.Reason.ID == reconcile.ReasonReturned && event.Value.Stack == ""
		if !isReturn || e.Now.Sub(event.Value.Time) >= state.BootGrace {
			continue
		}
		for id, node := range v.Nodes.All() { // the event has no ID, but is written with the node's record
			if !node.At.Before(event.At) {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// stacksNeeding returns the stacks that have or may get a task on one of some nodes, or whose proxy or dependency does.
func stacksNeeding(nodes []string, stacks []reconcile.StackStatus) map[string]bool {
	mayBeThere := func(t reconcile.TaskStatus) bool { return t.Node == "" || slices.Contains(nodes, t.Node) }
	runsThere := map[string]bool{}
	for i := range stacks {
		runsThere[stacks[i].Name] = slices.ContainsFunc(stacks[i].Services, func(svc reconcile.ServiceStatus) bool {
			isUnplaced := svc.Health != reconcile.Healthy && len(svc.Tasks) < svc.Desired
			return isUnplaced || slices.ContainsFunc(svc.Tasks, mayBeThere)
		})
	}
	needs := map[string]bool{}
	for i := range stacks {
		needed := append([]string{stacks[i].Name}, stacks[i].DependsOn...)
		for _, site := range stacks[i].Sites {
			proxy, _, _ := strings.Cut(site.Proxy, "/")
			needed = append(needed, proxy)
		}
		needs[stacks[i].Name] = slices.ContainsFunc(needed, func(name string) bool { return runsThere[name] })
	}
	return needs
}

// hasRestartedDependency reports whether a service that another needs has just started since the last deployment, as
// after a boot or a backup.
func hasRestartedDependency(stack *reconcile.StackStatus, now time.Time) bool {
	var needed []string
	for i := range stack.Services {
		needed = append(needed, stack.Services[i].DependsOn...)
	}
	isRestarted := func(t reconcile.TaskStatus) bool {
		started := time.Unix(t.Report.StartedUnix, 0)
		hasExitedItself := t.Report.Ended.Is(state.ClassCrash) // it may do so every minute, which would hide an outage for good
		return !hasExitedItself && started.After(stack.Outcome.Ended) && now.Sub(started).Abs() < returnGrace
	}
	return slices.ContainsFunc(stack.Services, func(svc reconcile.ServiceStatus) bool {
		return slices.Contains(needed, svc.Name) && slices.ContainsFunc(svc.Tasks, isRestarted)
	})
}
