package alerting

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file says when a problem has ended. That its concern has gone is not enough: it may have merged with another
// one, or lack its evidence for a moment.

// ErrorMemory is how long a route counts as failing without further requests. Nodes renew their record twice as often.
const ErrorMemory = 30 * time.Second

// Origin identifies a concern after it has gone.
type Origin struct {
	Kind    api.ConcernKind `json:"kind"`
	Subject string          `json:"subject"`
	Reason  string          `json:"reason"`
	Stack   string          `json:"stack,omitempty"`
}

// Origin returns the identity of the alert's concern.
func (a *Alert) Origin() Origin { return Origin{a.Kind, a.Subject, a.Reason, a.Stack} }

// Rule returns the rule that the concern had.
func (o Origin) Rule() Rule { return RuleOf(&api.Concern{Kind: o.Kind, Reason: o.Reason}) }

// Ending is what the absence of a concern means.
type Ending int

// The endings.
const (
	Unknown    Ending = iota // evidence is missing
	Recovered                // it works
	Doubtful                 // it seems to work, but another service of its stack does not
	MayRelapse               // it works, but status expects another crash
	Removed                  // its object is gone, so nothing has recovered
)

// EndingOf returns the meaning of a concern's absence.
func (s *Assessment) EndingOf(o Origin) Ending {
	stack, exists := s.stacks[o.Stack]
	isDown := func(c api.Concern) bool { return c.Stack == o.Stack && c.Severity == api.SeverityCritical }
	hasLooped := func(c api.Concern) bool { return c.Subject == o.Subject && s.pastCrashes(c) > MinBlips }
	isStillNoted := func(c api.Concern) bool { // the note of a site is about another site
		return c.Kind == api.ConcernFeature && c.Reason == o.Reason && c.Stack == o.Stack && isNote(&c) && !isOfSite(o)
	}
	switch {
	case slices.ContainsFunc(s.concerns, isStillNoted):
		return Unknown
	case o.Stack == "":
		return s.endingInCluster(o)
	case !exists:
		return Removed
	case o.Reason == catalog.RouteErrorsRose && answers.HasLapsedPage(s.view, o.Stack):
		return Removed
	case s.lacksEvidence(o, &stack):
		return Unknown
	case slices.ContainsFunc(s.concerns, hasLooped):
		return MayRelapse
	case o.Kind == api.ConcernService && stack.hasLostSite():
		return Removed
	case slices.ContainsFunc(s.concerns, isDown):
		return Doubtful
	case o.Kind == api.ConcernService && slices.ContainsFunc(stack.Services, isStopped):
		return Doubtful
	case o.Kind == api.ConcernFeature && (stack.isStarting() || stack.hasReturningSite()):
		return Doubtful
	}
	return Recovered
}

func (s *Assessment) endingInCluster(o Origin) Ending {
	source, isOfSource := strings.CutPrefix(o.Subject, "source ")
	isOwn := func(n api.NodeInfo) bool { return "node "+n.Name == o.Subject }
	isAway := func(n api.NodeInfo) bool {
		isNeeded := isOwn(n) || o.Reason == catalog.OverlayUnreachable
		return isNeeded && (n.Gone != nil || n.Presence() == api.NodeSilent)
	}
	switch {
	case isOfSource && s.view.Sources.Ref(source) == nil, o.Kind == api.ConcernNode && !slices.ContainsFunc(s.nodes, isOwn):
		return Removed
	case slices.ContainsFunc(s.nodes, isAway):
		return Unknown
	}
	return Recovered
}

func (s *Assessment) lacksEvidence(o Origin, stack *stackState) bool {
	hasErrors := !stack.LastErrors.IsZero() && s.now.Wall.Sub(stack.LastErrors) < ErrorMemory
	hasFailingSite := slices.ContainsFunc(stack.Sites, func(site state.Site) bool { return site.Grade == state.SiteFailing })
	isStillDown := slices.ContainsFunc(s.concerns, func(c api.Concern) bool {
		return c.Subject == o.Subject && c.Severity == api.SeverityCritical
	})
	isUnproven := stack.isDeploying() || stack.isStarting() || isStopped(s.service(o.Subject))
	switch {
	case stack.verdict.Applied == api.EndStalled, hasErrors, hasFailingSite, isStillDown:
		return true
	case o.Kind == api.ConcernDeployment:
		return stack.isDeploying()
	case o.Kind == api.ConcernService:
		return isUnproven || stack.hasReturningSite()
	}
	return isOfSite(o) && (isUnproven || stack.hasUnaskedSite())
}

func isOfSite(o Origin) bool { return catalog.Lookup(o.Reason).Is(catalog.ClassSite) }

// pastCrashes returns how often a service has crashed, if a concern is only about that and its tasks serve again. Else it
// returns 0. `status` keeps such a concern for some minutes. Kills for memory are not past, because the limit stays.
func (s *Assessment) pastCrashes(c api.Concern) (crashes int) {
	svc := s.service(c.Subject)
	if !c.IsCrash() || c.Severity == api.SeverityCritical || svc.Ready < svc.Desired || c.Reason == catalog.TaskOOM {
		return 0
	}
	for i := range svc.Tasks {
		r := &svc.Tasks[i].Report
		if r.Reason.ID != catalog.TaskCrashLoop {
			continue
		}
		uptime := s.now.Wall.Sub(startOf(&svc.Tasks[i]))
		isFresh := r.Failures > MinBlips && uptime < MaxGap
		isOfOtherContainer := r.Reason.Cause.Code == state.CauseJoined || uptime > converge.StreakEnds+MaxGap ||
			r.Failures < converge.CrashLoopFailures
		if isFresh || isOfOtherContainer {
			return 0
		}
		crashes = max(crashes, r.Failures)
	}
	return crashes
}

// startOf returns when a task last started, or else when its report changed.
func startOf(t *status.TaskStatus) time.Time {
	if t.Report.StartedUnix == 0 {
		return t.Since
	}
	return time.Unix(t.Report.StartedUnix, 0)
}

func isStopped(svc status.ServiceStatus) bool { return svc.Reason.ID == api.ReasonStopped }

// isDeploying is also true while the stack rolls back.
func (s *stackState) isDeploying() bool {
	return s.verdict.Applied == "" && !s.Outcome.Started.IsZero()
}

// isStarting reports whether a service is starting, or a site has yet to answer after a restart.
func (s *stackState) isStarting() bool {
	return s.Health == status.Progressing || s.verdict.IsConfirming
}

// hasUnaskedSite reports whether a site cannot be requested now.
func (s *stackState) hasUnaskedSite() bool {
	return slices.ContainsFunc(s.Sites, func(site state.Site) bool {
		isUnreachable := site.Answer == state.AnswerNoTask || site.Answer == state.AnswerUnknown
		return isUnreachable || site.Answer == state.AnswerIdle && s.Health != status.Healthy
	})
}

// hasReturningSite reports whether a site has not answered since its service was stopped.
func (s *stackState) hasReturningSite() bool {
	return slices.ContainsFunc(s.Sites, func(site state.Site) bool {
		shouldServe := slices.ContainsFunc(s.Services, func(svc status.ServiceStatus) bool {
			return svc.Name == site.Service && svc.Desired > 0 && !svc.Asleep
		})
		return shouldServe && site.Good != "" && (site.Answer == state.AnswerIdle || site.Answer == state.AnswerNoTask)
	})
}

// hasLostSite reports whether a site that has worked is now doubted, or an invalid rule leaves a service without one.
// Each has a warning of its own.
func (s *stackState) hasLostSite() bool {
	isDoubted := func(site state.Site) bool {
		return site.Good != "" && site.Grade == state.SiteDoubted && !site.IsOutside
	}
	leavesNoSite := func(p manifest.Problem) bool {
		isProxied := func(site state.Site) bool { return site.Service == p.Service && site.Proxy != "" }
		return p.Rule == catalog.SiteInvalidRule && !slices.ContainsFunc(s.Sites, isProxied)
	}
	return slices.ContainsFunc(s.Sites, isDoubted) || slices.ContainsFunc(s.Problems, leavesNoSite)
}
