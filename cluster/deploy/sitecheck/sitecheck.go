// Package sitecheck requests the sites of a cluster. [sites.Checker] runs on the leader and says which requests
// are due. The node of each task sends them.
package sitecheck

import (
	"context"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/deploy/filediff"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

const (
	// maxConcurrent is the limit for each node, so that one which does not answer delays no other.
	maxConcurrent = 32
	// askTimeout leaves a node the time to try both schemes.
	askTimeout = 2*requestTimeout + 2*time.Second
	// restFactor keeps the checks of a large, busy cluster to a tenth of a CPU. Up to restCredit of earlier idleness counts
	// as rest, so that a single update waits for none.
	restFactor = 10
	restCredit = 2 * time.Second
	maxRest    = 250 * time.Millisecond
)

type service struct {
	feature.Host
	cookies cookieJars
	calls   periodic.Calls // for the leader's loop
	checker sites.Checker  // of the current term; only that loop uses it
}

// New returns the feature.
func New(host feature.Host) feature.Feature {
	s := &service{Host: host, calls: make(periodic.Calls)}
	return feature.Feature{
		Controllers: []control.Controller{control.OnLeader("site-checks", s.run)},
		Operations:  []feature.Operation{feature.On(api.CheckSites, s.check)},
		Routes: []api.Route{
			api.ProbeSite.Handle(func(ctx context.Context, _ api.Reader, p api.SiteProbe) (api.SiteProbeResult, error) {
				return s.send(ctx, p), nil
			}),
		},
		Metrics: s.emitMetrics,
	}
}

func (s *service) run(ctx context.Context, leader control.Leader) error {
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.checker = sites.Checker{}
	var restedAt time.Time
	slotsByNode := map[string]chan struct{}{}
	turns := pacer{}
	work := periodic.OnChange("site-checks", leader)
	work.Calls = s.calls
	return work.Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		began := time.Now()
		step := s.checker.Next(v, leader.Now(), filediff.Opener(s.Blobs.Open).Texts())
		owed := max(restedAt.Sub(began), -restCredit) + restFactor*time.Since(began)
		rest := min(owed, maxRest)
		restedAt = began.Add(rest)
		for id, request := range step.Requests {
			task, _ := v.Tasks.Get(request.Task)
			slots := slotsByNode[task.Value.Node]
			if slots == nil {
				slots = make(chan struct{}, maxConcurrent)
				slotsByNode[task.Value.Node] = slots
			}
			inTurn := turns.enqueue(step.Services[id])
			requests.Go(func() {
				var result api.SiteProbeResult
				inTurn(func() {
					slots <- struct{}{}
					result = s.ask(ctx, v, api.SiteProbe{Request: request, Mode: step.Modes[id]})
					<-slots
				})
				s.calls.Post(ctx, func() {
					s.checker.Receive(id, result.Answer)
					s.checker.ReceiveCertificate(id, result.Certificate)
				})
			})
		}
		if err := control.ProposeAll(ctx, leader, "site-checks", step.Items); err != nil {
			return 0, err
		}
		ctxtime.Sleep(ctx, rest)
		return periodic.Left(leader.Now().Log, step.Wake), nil
	})
}

// ask has the node of a task send a request.
func (s *service) ask(ctx context.Context, v *state.View, probe api.SiteProbe) api.SiteProbeResult {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	task, _ := v.Tasks.Get(probe.Request.Task)
	node := []string{task.Value.Node}
	local := func() (api.SiteProbeResult, error) { return s.send(ctx, probe), nil }
	answer := peer.Ask(ctx, s.Peers, v, node, api.ProbeSite, probe, local)[0]
	if answer.Err != nil || !validAnswer.MatchString(string(answer.Value.Answer)) {
		return api.SiteProbeResult{Answer: state.AnswerUnknown}
	}
	return answer.Value
}

var validAnswer = regexp.MustCompile(`^(\d{3}|[a-z-]{1,16})$`)

// send requests a task of this node.
func (s *service) send(ctx context.Context, probe api.SiteProbe) api.SiteProbeResult {
	v := s.View()
	task, _ := v.Tasks.Get(probe.Request.Task)
	spec := v.FindSpec(task.Value.Spec)
	if task.Value.Node != s.ID || spec == nil {
		return api.SiteProbeResult{Answer: state.AnswerUnknown}
	}
	if host := &probe.Request.Host; strings.Contains(*host, "{$") {
		if *host = s.Worker.ExpandVariables(spec, *host); !manifest.IsRouteHost(*host) {
			return api.SiteProbeResult{Answer: state.AnswerIdle}
		}
	}
	node, _ := v.Nodes.Get(s.ID)
	if spec.NetworkMode == "host" {
		return sendProbe(ctx, netip.MustParseAddr("127.0.0.1"), probe, node.Value.Addresses, &s.cookies)
	}
	for _, at := range spec.Networks {
		network, _ := v.Networks.Get(at.Network)
		if addr, err := netip.ParseAddr(task.Value.Addrs[at.Network]); err == nil && network.Value.On(s.ID).Macvlan == nil {
			return sendProbe(ctx, addr, probe, node.Value.Addresses, &s.cookies)
		}
	}
	return api.SiteProbeResult{Answer: state.AnswerIdle} // a host cannot reach its own macvlan addresses
}

// check requests sites now, and returns once their answers are stored.
func (s *service) check(ctx context.Context, r feature.Request, options api.SiteCheck) (result api.Result, err error) {
	v := r.Leader.View()
	switch {
	case r.Stack != "" && !v.Stacks.Has(r.Stack):
		return result, api.NotFoundf("stack", r.Stack, v.Stacks.Keys())
	case options.Accept:
		if result, err = accept(ctx, r); err != nil {
			return result, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	demanded := r.Leader.Now().Log
	s.calls.Post(ctx, func() { s.checker.Demand(r.Stack, demanded) })
	var missing string
	isDone := control.Until(ctx, r.Leader, func(v *state.View) bool {
		result.Index = v.Index
		for _, e := range state.Sites.Below(v, strings.TrimPrefix(r.Stack+"/", "/")) {
			if !e.Value.IsTrial && !e.Value.Asked.After(demanded) {
				missing = e.Value.URL
				return false
			}
		}
		return true
	})
	if !isDone {
		return result, api.Conflictf("%s could not be requested in time; see `gitopsctl status`", missing)
	}
	return result, nil
}

func accept(ctx context.Context, r feature.Request) (api.Result, error) {
	changes, accepted := operate.AcceptAnswers(r.Leader.View(), r.Stack)
	pages, clauses := answers.AcceptPages(r.Leader.View(), r.Stack)
	if len(accepted)+len(clauses) == 0 {
		return api.Result{}, api.Conflictf("no site of %s has an answer to accept; to ignore the errors of clients, "+
			"set `x-gitops: {rollout: {checkAnswers: false}}`", r.Stack)
	}
	for _, site := range accepted {
		clauses = append(clauses, site.Describe())
	}
	return r.Commit(ctx, "accepted that "+state.ListSome(clauses), append(changes, pages...)...)
}

func (s *service) emitMetrics(emit api.Emit) {
	worst := map[[4]string]state.Site{}
	for _, e := range state.Sites.All(s.View()) {
		site := e.Value
		labels := [4]string{site.Stack, site.Service, site.URL, site.Proxy}
		if site.Grade != "" && !site.IsTrial && worst[labels].Grade != state.SiteFailing {
			worst[labels] = site
		}
	}
	for labels, site := range worst {
		status, _ := strconv.Atoi(string(site.Answer))
		emit(api.MetricSiteStatus, float64(status), labels[:]...)
		emit(api.MetricSiteUp, map[state.SiteGrade]float64{state.SiteWorking: 1}[site.Grade], labels[:]...)
	}
}
