package alerting

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// Alert is a concern that may be worth a message. Its own times are log times.
type Alert struct {
	api.Concern
	Rule
	// Suspects has the subjects of other outages that can explain this one, because it needs their services.
	Suspects []string
	Graces   []Grace
	// IntendedUntil is when the command that explains the concern may have been forgotten.
	IntendedUntil time.Time
	// OutcomeUntil is set after a failed deployment. A concern that has begun by then is its result, and is sent at once.
	OutcomeUntil time.Time
	// Deployment is the start of the stack's last deployment, and IsStall is set if that has stalled for this concern.
	Deployment time.Time
	IsStall    bool
	// CanBeBlip is set for a failure that is counted, if it ends before it is sent.
	CanBeBlip bool
	// Site is the one that fails, if the concern is about that.
	Site string
	// Failed is the wall time of the latest failure of its task or run, if that is known. IsServing is set if that task
	// serves again.
	Failed    time.Time
	IsServing bool

	needs           []string // keys of services
	hasStalledStack bool
}

// Assessment is what is known about a cluster at one time.
type Assessment struct {
	Alerts   []Alert       // causes before effects
	Crashes  []Alert       // of tasks that have just restarted, perhaps too quickly for a concern
	Verdicts []api.Verdict // in the order of the evidence

	view     *state.View
	now      plan.Now
	nodes    []api.NodeInfo
	stacks   map[string]stackState
	concerns []api.Concern
}

type stackState struct {
	status.StackStatus
	verdict api.Verdict
}

// Assess returns the alerts in some evidence. It leaves out previews, whose pull requests show their problems.
func Assess(v *state.View, e api.Evidence, now plan.Now) *Assessment {
	s := &Assessment{view: v, now: now, nodes: e.Nodes, stacks: map[string]stackState{}}
	s.concerns, s.Verdicts = api.Assess(v, e)
	for i := range e.Stacks {
		s.stacks[e.Stacks[i].Name] = stackState{e.Stacks[i], s.Verdicts[i]}
	}
	all := api.Causes(s.concerns)
	for _, c := range s.concerns {
		if c.CausedBy != "" && c.Severity != api.SeverityInfo {
			all = append(all, c)
		}
	}
	findNeeds := status.NeededServices(v)
	for _, c := range all {
		c = s.restate(c)
		if rule := RuleOf(&c); !rule.isSilent && !api.IsPreviewSource(c.Source) && s.pastCrashes(c) == 0 {
			s.Alerts = append(s.Alerts, s.newAlert(c, rule, findNeeds))
		}
	}
	for i := range s.Alerts {
		s.addSuspects(&s.Alerts[i])
	}
	for _, c := range s.recentCrashes() {
		s.Crashes = append(s.Crashes, s.newAlert(c, symptom, findNeeds))
	}
	return s
}

// recentCrashes returns a concern for each task that has just restarted after a crash.
func (s *Assessment) recentCrashes() (all []api.Concern) {
	for _, e := range s.view.Events.All() {
		event := &e.Value
		if event.Kind != converge.EventRestart || s.now.Log.Sub(e.At) > MinClearFor || !event.Reason.Is(catalog.ClassCrash) {
			continue
		}
		key, source := state.ServiceKey(event.Stack, event.Service), s.stacks[event.Stack].Source
		svc := s.service(key)
		report, _ := s.view.Reports.Get(event.Task)
		if report.Value.ExitCode != 0 && !verdict.IsJob(&svc) && !api.IsPreviewSource(source) {
			all = append(all, api.Concern{
				Kind: api.ConcernService, Severity: api.SeverityError, Reason: event.Reason.ID,
				Subject: key, Stack: event.Stack, Source: source, Task: event.Task,
				Since: event.Time, Title: key + " crashed", Cause: event.Reason.Message,
			})
		}
	}
	return all
}

// restate adapts a concern for readers who see it alone.
func (s *Assessment) restate(c api.Concern) api.Concern {
	stack := s.stacks[c.Stack]
	at := slices.IndexFunc(stack.Sites, func(site state.Site) bool {
		return site.URL == stack.Outcome.Reason.Cause.Site && site.Grade == state.SiteFailing
	})
	isStall := c.Kind == api.ConcernDeployment && stack.verdict.Applied == api.EndStalled && c.Reason == stack.Outcome.Reason.ID
	switch {
	case isStall && at >= 0: // the outage that is about to be confirmed is the same incident
		c.Kind = api.ConcernService
		c.Severity = api.SeverityCritical
		c.Subject = state.ServiceKey(c.Stack, stack.Sites[at].Service)
		c.Title += ", and " + stack.Sites[at].URL + " fails"
	case c.Reason == catalog.SiteProxyStopped: // one message stands for all stacks
		c.CausedBy = stack.StoppedProxy
		c.Title = "the proxy " + stack.StoppedProxy + " is stopped"
	case c.Reason == catalog.StackPinned && c.Severity == api.SeverityInfo:
		return withWaitingCommit(s.view, c)
	}
	return c
}

func (s *Assessment) newAlert(c api.Concern, rule Rule, findNeeds func(string) []string) Alert {
	a := Alert{Concern: c, Rule: rule, Site: verdict.SiteOf(c)}
	stack := s.stacks[c.Stack]
	switch isOfStack := c.Kind == api.ConcernService || c.Kind == api.ConcernDeployment; {
	case isOfStack && c.Severity.AtLeast(api.SeverityError):
		s.addOutcome(&a)
	case c.Kind == api.ConcernService && stack.isDeploying(): // it still serves, so the outcome can say it
		a.Graces = append(a.Graces, Grace{s.now.Log, outcomeGrace})
	}
	s.addLastFailure(&a)
	if len(rule.inhibitedBy) > 0 {
		a.needs = slices.Concat(findNeeds(c.Subject), s.declaredNeeds(&c))
	}
	for _, inhibit := range rule.inhibitedBy {
		inhibit(s, &a)
	}
	dataRollback(s, &a)
	hasCrashed := slices.ContainsFunc(s.service(c.Subject).Tasks, func(t status.TaskStatus) bool {
		return t.ID == c.Task && t.Report.Ended.Is(catalog.ClassCrash)
	})
	isFailure := c.Kind == api.ConcernService && c.Severity.AtLeast(api.SeverityError) && (hasCrashed || !c.IsWaiting())
	a.CanBeBlip = isFailure && !stack.isDeploying()
	return a
}

// addOutcome sets [Alert.OutcomeUntil].
func (s *Assessment) addOutcome(a *Alert) {
	const lag = 3 * time.Second // between a decision and the pass that sees it
	result := s.stacks[a.Stack].verdict
	stored, _ := s.view.Stacks.Get(a.Stack)
	a.hasStalledStack = result.Applied == api.EndStalled
	a.Deployment = stored.Value.Outcome.Started
	a.IsStall = a.hasStalledStack && a.Reason == s.stacks[a.Stack].Outcome.Reason.ID
	ended := s.stacks[a.Stack].Outcome.Ended
	if result.Applied != api.EndDeployed { // the failure may be reported just after the decision
		ended = ended.Add(lag)
	}
	switch {
	case a.IsStall && catalog.Lookup(a.Reason).Is(catalog.ClassNode): // it continues when the node is back
	case a.hasStalledStack:
		a.OutcomeUntil = stored.Value.Outcome.Ended.Add(MaxGap)
	case cmp.Or(a.Reported, a.Since).After(ended): // it began afterward
	case result.Applied != "" && result.Failure != nil:
		a.OutcomeUntil = stored.Value.Outcome.Ended.Add(lag)
	}
}

// declaredNeeds returns the dependencies of a concern's service and stack, and the proxies of its sites.
func (s *Assessment) declaredNeeds(c *api.Concern) (keys []string) {
	stack := s.stacks[c.Stack]
	for _, name := range s.service(c.Subject).DependsOn {
		keys = append(keys, state.ServiceKey(c.Stack, name))
	}
	for _, other := range stack.DependsOn {
		for _, svc := range s.stacks[other].Services {
			keys = append(keys, state.ServiceKey(other, svc.Name))
		}
	}
	isOfSite := c.Kind == api.ConcernFeature || verdict.IsSiteOutage(*c)
	for i := range stack.Sites {
		if proxy := stack.Sites[i].Proxy; isOfSite && proxy != "" {
			keys = append(keys, proxy)
		}
	}
	return keys
}

// addSuspects sets [Alert.Suspects]. Of two outages that need each other, the first by name stands for both.
func (s *Assessment) addSuspects(a *Alert) {
	if a.hasStalledStack {
		return
	}
	for i := range s.Alerts {
		other := &s.Alerts[i]
		isNeededOutage := other.Severity == api.SeverityCritical && slices.Contains(a.needs, other.Subject)
		standsForBoth := slices.Contains(other.needs, a.Subject) && a.Subject <= other.Subject
		root := cmp.Or(other.CausedBy, other.Subject)
		// A site has its cause already if a setting names that service, so any other need in its stack is a guess.
		isGuess := a.Site != "" && other.Stack == a.Stack && !slices.Contains(s.declaredNeeds(&a.Concern), other.Subject)
		if !isNeededOutage || standsForBoth || root == a.Subject || isGuess {
			continue
		}
		a.Suspects = append(a.Suspects, root)
		if other.Source == a.Source && !slices.Contains(other.Affects, a.Subject) {
			other.Affects = slices.Concat(other.Affects, []string{a.Subject})
		}
	}
}

// service returns the status of STACK/SERVICE, which is empty if there is none.
func (s *Assessment) service(key string) status.ServiceStatus {
	stack, name, _ := strings.Cut(key, "/")
	all := s.stacks[stack].Services
	if at := slices.IndexFunc(all, func(svc status.ServiceStatus) bool { return svc.Name == name }); at >= 0 {
		return all[at]
	}
	return status.ServiceStatus{}
}

// withWaitingCommit turns the note of a manual rollback into a warning, once the pin holds back a new release.
func withWaitingCommit(v *state.View, c api.Concern) api.Concern {
	stack, _ := v.Stacks.Get(c.Stack)
	s := &stack.Value
	isWanted := func(o state.Outcome) bool { return o.Release == s.Wanted.Release }
	if s.Wanted.Decision == state.DecisionAccepted && !isWanted(s.Outcome) && !slices.ContainsFunc(s.History, isWanted) {
		c.Severity = api.SeverityWarning
		c.Title = c.Stack + " is pinned, so " + report.Commit(s.Wanted.Revision) + " is not deployed"
		if s.Wanted.Revision == s.Outcome.Revision {
			c.Title = c.Stack + " is pinned, so its new values are not deployed"
		}
	}
	return c
}
