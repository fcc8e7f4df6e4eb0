package alerting

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file finds the ordinary events that explain a concern for a limited time.

const (
	// MaxGrace is the longest that anything but a sent alert, a command or a deployment inhibits a concern.
	MaxGrace = 5 * time.Minute

	restartGrace = 2 * time.Minute
	outcomeGrace = 15 * time.Minute
	commandGrace = time.Hour
)

// inhibitor adds its event to an alert, if there is one.
type inhibitor func(*Assessment, *Alert)

// Grace is the time that a concern gets to end after an event. It also ends when the concern has lasted that long, so
// repeating the event does not renew it.
type Grace struct {
	From time.Time // log time
	For  time.Duration
}

// End returns when the grace ends for a concern that began at a log time.
func (g Grace) End(began time.Time) time.Time {
	if began.Before(g.From) {
		return began.Add(g.For)
	}
	return g.From.Add(g.For)
}

func startingNode(s *Assessment, a *Alert) {
	for id, e := range s.view.Nodes.All() {
		if s.now.Log.Sub(e.Value.Booted) < MaxGrace && s.mayNeedNode(a, id) {
			a.Graces = append(a.Graces, Grace{e.Value.Booted, MaxGrace})
			// Log time stands still during a power cut, so the last deployment may seem to have just ended.
			if stack, _ := s.view.Stacks.Get(a.Stack); e.Value.Booted.After(stack.Value.Outcome.Ended) && !a.IsStall {
				a.OutcomeUntil = time.Time{}
			}
		}
	}
}

// silentNode covers the time until a node without heartbeats is back, or reported as unreachable.
func silentNode(s *Assessment, a *Alert) {
	for i := range s.nodes {
		if node := &s.nodes[i]; node.Presence() == api.NodeSilent && s.mayNeedNode(a, node.ID) {
			a.Graces = append(a.Graces, Grace{s.now.Log, restartGrace})
		}
	}
}

// mayNeedNode reports whether an alert's stack, or a service that it needs, has or may get a task on a node.
func (s *Assessment) mayNeedNode(a *Alert, node string) bool {
	mayRunThere := func(svc status.ServiceStatus) bool {
		isUnplaced := svc.Health != status.Healthy && len(svc.Tasks) < svc.Desired
		return isUnplaced || slices.ContainsFunc(svc.Tasks, func(t status.TaskStatus) bool {
			return t.Node == "" || t.Node == node
		})
	}
	isNeededThere := slices.ContainsFunc(a.needs, func(key string) bool { return mayRunThere(s.service(key)) })
	return a.Stack == "" || isNeededThere || slices.ContainsFunc(s.stacks[a.Stack].Services, mayRunThere)
}

// restartedDependency covers a needed service that has started since the last deployment, as after a backup.
func restartedDependency(s *Assessment, a *Alert) {
	stack := s.stacks[a.Stack]
	for _, key := range a.needs {
		for _, task := range s.service(key).Tasks {
			started := time.Unix(task.Report.StartedUnix, 0)
			if stack.verdict.Applied != "" && started.After(stack.Outcome.Ended) {
				a.Graces = append(a.Graces, Grace{s.now.Log.Add(started.Sub(s.now.Wall)), restartGrace})
			}
		}
	}
}

// stoppedDependency covers a service that a command or a data operation has stopped.
func stoppedDependency(s *Assessment, a *Alert) {
	for _, key := range append([]string{a.Subject}, a.needs...) {
		since := s.stoppedSince(key)
		hasStalledSince := a.hasStalledStack && a.OutcomeUntil.After(since)
		if until := since.Add(commandGrace); !since.IsZero() && !hasStalledSince && until.After(a.IntendedUntil) {
			a.IntendedUntil = until
		}
		if s.service(key).Reason.ID == api.ReasonStopped && key != a.Subject && key != a.CausedBy && a.Hint == "" {
			a.Hint = key + " is stopped; run `gitopsctl start " + key + "`"
		}
	}
}

// dataRollback covers a stall while the command that ends it has stopped the stack, whatever the rule of its reason.
func dataRollback(s *Assessment, a *Alert) {
	for _, e := range state.Holds.Below(s.view, a.Stack+"/") {
		if e.Value.SkipHooks && a.IsStall {
			a.IntendedUntil = e.At.Add(commandGrace)
		}
	}
}

// stoppedSince returns the log time at which a service was stopped, or zero.
func (s *Assessment) stoppedSince(key string) time.Time {
	stack, service, _ := strings.Cut(key, "/")
	for _, e := range state.Holds.Below(s.view, stack+"/") {
		if e.Value.Covers(service) {
			return e.At
		}
	}
	if _, isStopped := s.view.LocalHold(stack, service); isStopped {
		node := s.view.NodeNamed(s.view.ListedNode(&s.view.Stacks.Ref(stack).Value))
		stop, _ := state.LocalStops.OnNode(node).Get(s.view, key)
		return stop.At
	}
	return time.Time{}
}

// drainedNode covers planned maintenance, unless a service turns out to need the node.
func drainedNode(s *Assessment, a *Alert) {
	for _, e := range s.view.Nodes.All() {
		node := &e.Value
		isInMaintenance := node.Availability == state.Drained && node.Gone != nil
		if node.Name == a.Node && isInMaintenance && !a.Severity.AtLeast(api.SeverityError) {
			a.IntendedUntil = node.Gone.Since.Add(commandGrace)
		}
	}
}

// unfetchedSource covers a forge while a source cannot be fetched, because both usually have one server and token.
func unfetchedSource(s *Assessment, a *Alert) {
	for _, c := range s.concerns {
		if c.Kind == api.ConcernSource && catalog.Lookup(c.Reason).Fault == catalog.FaultOutside {
			a.Suspects = append(a.Suspects, c.Subject)
		}
	}
}
