package sites

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Checker decides when sites are requested, and keeps their records. The leader has one for its term. The zero value is
// ready to use.
type Checker struct {
	catalog  discovery.Catalog
	watches  map[string]*watch    // by ID
	demanded map[string]time.Time // by stack; "" stands for all
}

// Step is the result of [Checker.Next].
type Step struct {
	Items    []state.Item                 // to propose before the next call
	Requests map[string]discovery.Request // to send, by the ID to pass to [Checker.Receive]
	Modes    map[string]Mode              // of those requests
	Services map[string]string            // the key of the service behind each of those requests
	Wake     time.Time                    // when to call again at the latest, or zero
}

// Demand has the sites of a stack requested after a log time, or all sites if stack is empty.
func (c *Checker) Demand(stack string, at time.Time) {
	if c.demanded == nil {
		c.demanded = map[string]time.Time{}
	}
	c.demanded[stack] = at
}

// round is one call of Next.
type round struct {
	*Checker
	Step
	v          *state.View
	now        plan.Now
	groups     Groups
	sites      map[string]*state.Site // as they will be, by ID
	activities map[[2]string]activity
	targets    map[string]*discovery.Target
	ids        []string             // of the targets and the stored records, sorted
	errors     map[string]time.Time // by service, when its clients began to get errors
	needs      Needs
	suspicions
}

// Next grades the answers that have arrived, and returns the requests that are due. files reads mounted files.
func (c *Checker) Next(v *state.View, now plan.Now, files func(manifest.Mount) map[string]string) Step {
	r := round{Checker: c, v: v, now: now, groups: Groups{View: v}}
	r.needs = Needs{Groups: &r.groups, files: files}
	r.Requests = map[string]discovery.Request{}
	r.Modes = map[string]Mode{}
	r.Services = map[string]string{}
	r.activities = map[[2]string]activity{}
	targets := c.catalog.Targets(v, files)
	r.targets = targets
	r.load(targets)
	r.ids = state.Keys(c.watches)
	r.findSuspicions()
	for _, id := range r.ids { // a site comes before its trials
		if t := targets[id]; t != nil {
			r.check(id, t)
		} else {
			r.retire(id)
		}
	}
	for _, id := range r.ids {
		r.store(id)
	}
	return r.Step
}

// load gives each record and each target a watch.
func (r *round) load(targets map[string]*discovery.Target) {
	old := r.watches
	r.watches = map[string]*watch{}
	r.sites = map[string]*state.Site{}
	r.errors = map[string]time.Time{}
	prefix := state.Sites.Key("")
	for key, stored := range r.v.Records.Below(prefix) {
		name := key[len(prefix):]
		w := cmp.Or(old[idOf(name)], &watch{})
		if w.Version != stored.Version {
			w.name = name
			w.Entry, _ = state.Sites.Get(r.v, name)
		}
		r.watches[idOf(name)] = w
		r.sites[idOf(name)] = new(w.Value)
	}
	for _, id := range state.Keys(targets) {
		if r.watches[id] == nil {
			r.watches[id] = cmp.Or(old[id], &watch{})
			r.watches[id].Entry = state.Entry[state.Site]{}
		}
		if t := targets[id]; t.Kind == discovery.KindClients {
			r.errors[t.Service] = t.Fault.At.Add(-t.Fault.Value.Lasted / 2) // ever more rarely
		}
	}
}

func (r *round) store(id string) {
	w, s := r.watches[id], r.sites[id]
	var item state.Item
	version := w.Version
	if version != 0 && (s == nil || s.Stack != lookup.StackName(w.name)) {
		item = append(item, state.Sites.Delete(w.name, version))
		version = 0
	}
	if s != nil && *s != w.Value {
		item = append(item, state.Sites.Put(s.Stack+"/"+id, version, *s))
	}
	if len(item) > 0 {
		r.Items = append(r.Items, item)
	}
}

// retire handles a site that has left its service. It keeps its last good answer while a deployment may bring it back.
func (r *round) retire(id string) {
	s := r.sites[id]
	stacks := r.groups.StacksOf(s)
	mayReturn := func(stack *state.Stack) bool {
		return deployment.IsOpen(stack) || change.IsKept(stack) && stack.Waits == nil
	}
	if s.IsTrial || s.Answer == state.AnswerErrors || !slices.ContainsFunc(stacks, mayReturn) {
		delete(r.sites, id)
		return
	}
	r.watches[id].phase = phaseRetired
	if s.Answer != state.AnswerIdle || !s.Asked.After(r.askAfter(s)) && r.isAfter(r.askAfter(s)) {
		s.Answer = state.AnswerIdle
		s.Asked = r.now.Log
		s.Grade = ""
		s.Detail = ""
		s.UnknownUpstream = ""
		s.IsOutside = false
		clearFailure(s)
	}
}

func (r *round) check(id string, t *discovery.Target) {
	s := r.siteFor(id, t)
	if s == nil {
		delete(r.sites, id)
		return
	}
	r.sites[id] = s
	w := r.watches[id]
	if !s.FailingSince.IsZero() && r.activityOf(s).isBusy {
		w.busy = r.now.Log
	}
	if w.open != nil && w.open.answer != "" {
		r.receive(id, t)
	}
	if w.open != nil {
		return
	}
	unready := r.findUnready(t)
	isEarly := r.isEarly(t, unready)
	isExtra := s.IsTrial && isEarly || !r.isDue(s, w) && !r.isDueForTasks(t, s, w) && !r.hasPortOpened(t, s, w)
	if !isExtra || r.isDueUnready(t, w, unready) {
		r.open(s, w, &request{mode: ModeCheck, isEarly: isEarly, isExtra: isExtra})
		r.send(id, t, unready)
	}
	if w.open == nil {
		r.poll(id, t)
	}
}

// send sends the open request of a site. If its answer is known without that, it stores the answer at once.
func (r *round) send(id string, t *discovery.Target, unready *state.Task) {
	s, w := r.sites[id], r.watches[id]
	request, answer := r.prepare(t, s)
	if unready != nil && request.Task == unready.ID {
		w.open.attempt = imagecheck.AttemptOf(r.v, unready.ID)
	}
	port := max(request.Port, request.TLSPort)
	if port == 0 { // its image does not tell
		answer = cmp.Or(answer, state.AnswerIdle)
	} else if t.Proxy == "" {
		s.Port = port
	}
	if answer == "" {
		r.Requests[id] = request
		r.Services[id] = t.Service
		return
	}
	w.open.answer = answer
	r.receive(id, t)
	r.isDue(s, w) // for the wake time
	r.isDueUnready(t, w, unready)
}

// siteFor returns the record of a target, or nil if it should have none.
func (r *round) siteFor(id string, t *discovery.Target) *state.Site {
	s := r.sites[id]
	if s == nil {
		s = &state.Site{}
		for _, key := range []string{t.Proxy, t.Service} {
			if e := r.v.Stacks.Ref(lookup.StackName(key)); e != nil && deployment.IsOpen(&e.Value) {
				s.AddedBy = e.Value.Name
			}
		}
	}
	s.URL = t.ShownURL()
	s.Link = t.ShownLink()
	s.UpstreamOf = t.UpstreamOf
	s.HostPort = t.Unknown.PortOnNode(r.v)
	s.Stack, s.Service, _ = strings.Cut(t.Service, "/")
	s.Proxy = t.Proxy
	switch siteID, _, isTrial := strings.Cut(id, "@"); {
	case isTrial:
		return r.trialFor(t, s, r.sites[siteID])
	case t.Kind == discovery.KindClients && !r.haveClientsErrors(t, s):
		return nil
	}
	return s
}

// trialFor gives the record of a trial what its site has answered. It returns nil if the trial is not due.
func (r *round) trialFor(t *discovery.Target, trial, site *state.Site) *state.Site {
	isOfTask := t.Kind != discovery.KindProxied && t.Proxy == ""
	isNeeded := isOfTask || r.groups.failsOwnTrial(t.Task) || trial.Grade == state.SiteWorking
	if site == nil || !isNeeded || !needsTrial(r.v, site, trial) || !r.canAnswer(t) {
		return nil
	}
	trial.IsTrial = true
	trial.Task = t.Task
	if trial.Grade != state.SiteWorking {
		trial.Good = site.Good
		trial.Accepted = site.Accepted
		trial.WarmUp = site.WarmUp
		trial.DropsLocalhost = site.DropsLocalhost
	}
	trial.AcceptedUpstream = site.AcceptedUpstream
	if trial.Asked.IsZero() && site.Grade == state.SiteDoubted {
		trial.Grade = site.Grade
		trial.Answer = site.Answer
	}
	return trial
}

// canAnswer reports whether the task of a trial is due, and has opened its port as far as that is known.
func (r *round) canAnswer(t *discovery.Target) bool {
	task, _ := r.v.Tasks.Get(t.Task)
	_, isClosed := r.requestTo(t, &task.Value)
	isDue := IsDueForTrial(lookup.Service(r.v, task.Value.Key()), lookup.Report(r.v, t.Task))
	isDue = isDue || r.findUnready(t) != nil
	return task.Value.Desired == state.DesiredRun && isDue && !isClosed
}

// IsDueForTrial reports whether a withheld task is ready, or is left running on local data although its health check has
// failed. Only its answer can tell a broken version from a migration. A waived check is not awaited.
func IsDueForTrial(svc *state.Service, r *state.Report) bool {
	isWaived := svc.WaivedCheck != "" && svc.WaivedCheck == svc.Target
	return r.Running() && (r.Ready() || isWaived || svc.Migrated && r.Reason.Cause.Code == state.CauseNeverPassed)
}

// askAfter returns the time after which a deployment or a user needs an answer of a site.
func (r *round) askAfter(s *state.Site) (at time.Time) {
	for _, stack := range r.groups.StacksOf(s) {
		at = plan.Later(at, plan.Later(stack.Settled, KeptSince(r.v, stack)))
		if stack.Outcome.Kind == state.Stalled && stack.Settled.IsZero() { // it ended without a check
			at = plan.Later(at, stack.Outcome.Ended)
		}
		if isNew := s.Asked.IsZero() && s.AddedBy != ""; deployment.IsOpen(stack) && !isNew {
			at = plan.Later(at, stack.Outcome.Started)
		}
	}
	at = plan.Later(at, r.errors[state.ServiceKey(s.Stack, s.Service)])
	at = plan.Later(at, r.suspectedSince(s))
	at = plan.Later(at, r.besideTrial(s))
	return plan.Later(at, plan.Later(r.demanded[""], r.demanded[s.Stack]))
}

// KeptSince returns when a service of a kept stack last changed, or zero for another stack. One that returns has no
// deployment that would check its sites.
func KeptSince(v *state.View, s *state.Stack) (at time.Time) {
	if change.IsKept(s) {
		for _, e := range v.Services.Below(s.Name + "/") {
			at = plan.Later(at, e.At)
		}
	}
	return at
}

func (r *round) isDue(s *state.Site, w *watch) bool {
	after := r.askAfter(s)
	isBeingAdded := deployment.IsOpen(lookup.Stack(r.v, s.AddedBy)) && !s.IsTrial && s.Answer == ""
	switch {
	case !w.unknown.IsZero():
		return r.isAfter(w.sent.Add(unknownRetry))
	case s.Asked.IsZero() && !isBeingAdded, w.phase != phaseRoutine:
		return true
	case !after.IsZero() && !s.Asked.After(after) && !s.IsTrial:
		return r.isAfter(after)
	case s.FailingSince.IsZero():
		return false
	}
	last := plan.Later(w.sent, s.Asked)
	if report, _ := r.v.Reports.Get(s.Task); s.IsTrial && s.Answer == state.AnswerRefused && report.At.After(last) {
		return r.isAfter(report.At) // it may have opened its port
	}
	a := r.activityOf(s)
	isAwaited := !a.opened.IsZero() && (!s.IsUnrelated || s.Confirmed.IsZero())
	lasted := last.Sub(plan.Later(s.FailingSince, a.changed))
	if !isAwaited && s.Grade == state.SiteFailing {
		lasted = min(lasted, last.Sub(w.busy))
	}
	return r.isAfter(last.Add(retryDelay(s, lasted, isAwaited)))
}

// hasPortOpened reports whether a port that was not requested can be now, although its task is the same.
func (r *round) hasPortOpened(t *discovery.Target, s *state.Site, w *watch) bool {
	isWaiting := s.Answer == state.AnswerIdle && t.Kind == discovery.KindEntrance && !s.IsTrial
	if !isWaiting || deployment.IsOpen(lookup.Stack(r.v, s.Stack)) || r.groups.haveTasksChanged(s) {
		return false
	}
	for id := range r.v.TasksOf(t.Service) {
		if report, _ := r.v.Reports.Get(id); report.At.After(plan.Later(w.sent, s.Asked)) {
			to, answer := r.prepare(t, new(*s))
			return answer == "" && max(to.Port, to.TLSPort) != 0
		}
	}
	return false
}

// isAfter reports whether a time has passed, and otherwise asks to be called then.
func (r *round) isAfter(at time.Time) bool {
	if !r.now.Log.After(at) {
		r.Wake = plan.Earlier(r.Wake, at.Add(time.Millisecond))
	}
	return r.now.Log.After(at)
}

// isChanging reports whether a deployment on a site's networks has changed anything.
func (r *round) isChanging(s *state.Site) bool {
	return s.IsTrial || slices.ContainsFunc(r.groups.ActiveStacksOf(s), func(stack *state.Stack) bool {
		isBeingRemoved := stack.Removing && !deployment.IsRemovalWatched(stack)
		return isBeingRemoved || deployment.IsOpen(stack) && deployment.HasBegun(r.v, stack)
	})
}

func (r *round) activityOf(s *state.Site) activity {
	scope := r.groups.scopeOf(s)
	a, isKnown := r.activities[scope]
	if !isKnown {
		a = observe(r.v, r.now, r.groups.StacksOf(s), r.groups.ActiveStacksOf(s))
		r.activities[scope] = a
	}
	return a
}

// prepare returns the request for a site, or its answer if none is to be sent.
func (r *round) prepare(t *discovery.Target, s *state.Site) (discovery.Request, state.SiteAnswer) {
	if s.IsTrial {
		request, _ := r.requestTo(t, &r.v.Tasks.Ref(t.Task).Value)
		return request, ""
	}
	if t.Kind == discovery.KindClients {
		return discovery.Request{}, state.AnswerErrors
	}
	own := endpoints.Find(r.v, endpoints.Observer{}, t.Service)
	receiver := endpoints.Find(r.v, endpoints.Observer{}, t.Receiver())
	if isOff(own) || isOff(receiver) {
		return discovery.Request{}, state.AnswerIdle
	}
	if t.IsHidden {
		return discovery.Request{}, state.AnswerCutOff
	}
	byAge := func(a, b endpoints.Task) int { return a.Gen - b.Gen }
	if len(own.Tasks) > 0 {
		s.Task = slices.MaxFunc(own.Tasks, byAge).ID
	}
	ready := endpoints.Ready(receiver.Tasks)
	if unready := imagecheck.FindUnpassed(r.v, t.Receiver()); unready != nil && t.Route == nil { // a route needs readiness
		isKnownToFail := receiver.WaivedCheck != "" || imagecheck.HasFailed(lookup.Report(r.v, unready.ID))
		isReachable := !slices.Contains(receiver.Withheld, unready.Gen) && !nodes.IsAbsent(r.v, unready.Node)
		if isReachable && (t.Proxy == "" || isKnownToFail) {
			ready = []endpoints.Task{{Task: unready}}
		}
	}
	if len(ready) == 0 {
		return discovery.Request{}, state.AnswerNoTask
	}
	isBesideSite := func(task endpoints.Task) bool { return slices.Contains(r.catalog.NodesOf(t.Service), task.Node) }
	if local := endpoints.Filter(ready, isBesideSite); len(local) > 0 {
		ready = local
	}
	task := slices.MaxFunc(ready, byAge)
	request, isClosed := r.requestTo(t, task.Task)
	if isClosed {
		return discovery.Request{}, state.AnswerIdle
	}
	return request, ""
}

// isOff reports whether a service is meant to have no task, or no clients.
func isOff(s endpoints.Service) bool {
	return s.Manifest == nil || s.Hold == state.HoldStopped || s.IsIsolated || deployment.IsScaledToZero(s.Service, s.Manifest)
}

// requestTo returns the request for a task. isClosed is set if the check of its sockets reports that it cannot succeed.
func (r *round) requestTo(t *discovery.Target, task *state.Task) (request discovery.Request, isClosed bool) {
	report, _ := r.v.Reports.Get(task.ID)
	to := *t
	to.Task = task.ID
	if spec := r.v.FindSpec(task.Spec); t.Route != nil && spec != nil {
		to.SetPort(converge.RoutePort(t.Route, spec, &report.Value), t.Route.HTTPS)
	}
	if t.ExposedScheme != "" {
		to.SetPort(discovery.LowestExposedPort(r.v, task, &report.Value), t.ExposedScheme == "https")
	}
	sockets := report.Value.Sockets
	isOpen := sockets == nil || slices.Contains(sockets.Open, fmt.Sprint(max(to.Port, to.TLSPort), "/tcp"))
	isImagePort := t.Route != nil && to.Port != 0
	return to.Request, (t.Kind == discovery.KindEntrance || isImagePort) && !isOpen
}

// isOnlyForTrials reports whether a target is an upstream whose proxy shows its errors. It is requested to learn what a new
// task must answer. A direct request may fail where the proxy's does not.
func (r *round) isOnlyForTrials(t *discovery.Target) bool {
	if t.UpstreamOf == "" {
		return false
	}
	good := r.twinOf(t, discovery.KindProxied).Good
	return !mayBeLogin(good) && statusOf(good)/100 != 4 // such an answer is not polled through the proxy
}

// twinOf returns the record of the same host at the proxy or at the task. It is zero if there is none.
func (r *round) twinOf(t *discovery.Target, of discovery.Kind) *state.Site {
	stack, _ := r.v.Stacks.Get(lookup.StackName(t.Service))
	twin := &discovery.Target{Kind: of, URL: t.URL, Service: t.Service}
	return cmp.Or(r.sites[discovery.IDAmong(r.sites, twin, stack.Value.Source)], &state.Site{})
}
