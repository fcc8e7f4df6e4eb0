package notify

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/observe/alerting"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// receiver is a destination with its topics.
type receiver struct {
	to       api.NotifySettings
	progress Progress
}

// atOnce is a webhook that neither delays nor groups.
var atOnce = api.NotifySettings{Type: api.NotifyWebhook, GroupWindow: 1, Delay: new(manifest.Duration(0))}

func (r *receiver) step(v *state.View, e api.Evidence) (sent []notification) {
	var body []byte
	r.progress, body, _ = Step(r.progress, r.to, v, e, e.Now)
	if err := json.Unmarshal(body, &sent); err != nil {
		panic(err)
	}
	return sent
}

// receive keeps the evidence for as long as a recovery takes without a delay.
func (r *receiver) receive(v *state.View, e api.Evidence) []notification {
	sent := r.step(v, e)
	e.Now = e.Now.Add(alerting.MinClearFor)
	return append(sent, r.step(v, e)...)
}

// shopWith returns the evidence of a deployed stack with some conditions, which are joined by "+".
func shopWith(conditions string, now time.Time) api.Evidence {
	e := api.Evidence{Now: now}
	s := status.StackStatus{Name: "shop", Health: status.Healthy}
	s.Outcome = state.Outcome{Kind: state.Deployed, Started: now.Add(-time.Hour), Ended: now.Add(-time.Hour)}
	site := state.Site{URL: "shop.test", Service: "web", Proxy: "edge/proxy", Answer: "200", Grade: state.SiteWorking}
	edge := status.StackStatus{Name: "edge"}
	failure := state.Reason{ID: catalog.RouteErrors, Message: "fails", Cause: state.Cause{Service: "web", Site: site.URL}}
	for condition := range strings.SplitSeq(conditions, "+") {
		down := status.ServiceStatus{Name: condition, Health: status.Degraded, Desired: 1}
		switch condition {
		case "web", "db":
			s.Services = append(s.Services, down)
		case "partly":
			s.Services = append(s.Services, status.ServiceStatus{Name: "web", Health: status.Degraded, Desired: 2, Ready: 1})
		case "exited", "oom", "restart", "starting":
			down.Name = "web"
			down.Reason.ID = "task." + condition
			down.DependsOn = []string{"db"}
			down.Tasks = []status.TaskStatus{{Task: state.Task{Node: "n1"}}}
			s.Services = append(s.Services, down)
		case "unpulled":
			updating := status.ServiceStatus{Name: "web", Health: status.Progressing, Desired: 1, Ready: 1, Step: state.StepUpdating}
			updating.Reason.ID = "image.registry"
			updating.Tasks = []status.TaskStatus{{Report: state.Report{Retry: true, Reason: updating.Reason}}}
			s.Services = append(s.Services, updating)
		case "lost":
			down.Name = "web"
			down.Reason.ID = catalog.TaskNodeGone
			s.Services = append(s.Services, down)
			e.Nodes = []api.NodeInfo{{ID: "n2", Node: state.Node{Name: "n2", Gone: &state.Gone{Since: now}}}}
		case "stopped":
			s.Services = append(s.Services, status.ServiceStatus{Name: "web", Reason: state.Reason{ID: api.ReasonStopped}})
		case "maintenance":
			s.Services = append(s.Services, status.ServiceStatus{Name: "worker", Reason: state.Reason{ID: api.ReasonStopped}})
		case "paused":
			s.Services = append(s.Services, status.ServiceStatus{Name: "web", Reason: state.Reason{ID: "rollout.promote"}})
		case "erring":
			s.LastErrors = now
		case "hung":
			site.IsProxyHung = true
		case "mismatched":
			site.Certificate = state.SiteCertificate{Status: state.CertificateMismatched, MismatchedSince: now}
		case "dataless":
			e.Notices = []api.Notice{{Stack: "shop", Service: "web", Reason: state.Reason{ID: "volume.data-missing"}}}
		case "overlay":
			e.Conditions = []state.Reason{{ID: catalog.OverlayUnreachable}}
		case "silent":
			e.Nodes = []api.NodeInfo{{ID: "n1", Node: state.Node{Name: "n1"}, Silent: true}}
		case "removed":
			return e
		case "rejected":
			down.Name = "web"
			down.Reason = failure
			s.Services = append(s.Services, down)
		case "proxy":
			edge.Services = append(edge.Services, down)
		case "stalled":
			s.Outcome.Kind = state.Stalled
			s.Outcome.Reason = failure
			s.Reasons = []state.Reason{failure}
		case "just":
			s.Outcome.Ended = now
		case "deploying":
			s.Outcome.Kind = ""
		case "errors":
			s.Down = failure
			site.Grade = state.SiteFailing
		case "page":
			s.Down = state.Reason{ID: catalog.RouteErrorsRose, Message: "page /order fails", Cause: state.Cause{Service: "web"}}
		case "failing":
			site.Grade = state.SiteFailing
		case "doubted", "outside":
			site.Answer = "502"
			site.Grade = state.SiteDoubted
			site.IsOutside = condition == "outside"
		case "restarted":
			s.Services = append(s.Services, status.ServiceStatus{Name: "web", Health: status.Healthy, Desired: 1, Ready: 1})
			site.Good = "200"
			site.Answer = state.AnswerIdle
			site.Grade = ""
		case "unfetched":
			e.Sources = []api.SourceStatus{{Name: "home", Trouble: &state.Reason{ID: "source.fetch", Message: "401"}}}
		case "unreviewed":
			why := state.Reason{ID: "forge.failed", Message: "failed to review the pull requests of source home: 401"}
			e.Notices = append(e.Notices, api.Notice{Reason: why})
		case "shared":
			e.Notices = append(e.Notices, api.Notice{Reason: state.Reason{ID: "team.shared"}, Severity: api.SeverityInfo})
		case "unproxied":
			s.StoppedProxy = site.Proxy
		case "typo":
			site.Proxy = ""
			s.Problems = []manifest.Problem{{Severity: manifest.Warn, Rule: catalog.SiteInvalidRule, Service: "web"}}
		case "unknown":
			site.Answer = state.AnswerUnknown
			site.Grade = ""
		case "unserved":
			site.Answer = state.AnswerNoTask
			site.Grade = ""
		}
	}
	s.Sites = []state.Site{site}
	e.Stacks = []status.StackStatus{s, edge}
	return e
}

// Each word has the conditions of one minute. The result has what was sent in each.
func TestEachCauseIsSentOnceAndEndsOnlyWithEvidence(t *testing.T) {
	for minutes, want := range map[string]string{
		"stalled stalled+errors stalled+errors":    "blocked degraded -",
		"stalled+just+failing stalled+errors well": "degraded - recovered",
		"stalled+just+failing stalled+failing":     "degraded -",
		"stalled deploying well":                   "blocked - recovered",
		"stalled+errors stalled stalled+errors":    "degraded blocked -",
		"errors deploying failing failing well":    "degraded - - - recovered",
		"web+db db web+db well web":                "degraded+degraded - - recovered+recovered degraded",
		"errors restarted errors well":             "degraded - - recovered",
		"errors typo typo+errors":                  "degraded notice degraded",
		"doubted unknown doubted":                  "notice - -",
		"web lost well":                            "degraded node-lost recovered",
		"web stopped stopped well":                 "degraded - - recovered",
		"partly web partly well":                   "degraded degraded - recovered",
		"web erring well":                          "degraded - recovered",
		"web+dataless starting well":               "degraded+notice - recovered+recovered",
		"web rejected":                             "degraded -",
		"web web+db":                               "degraded degraded",
		"proxy proxy+errors":                       "degraded -",
		"outside unserved outside well":            "- - - -",
		"doubted doubted+deploying doubted":        "notice - -",
		"doubted unserved doubted failing well":    "notice - - - recovered",
	} {
		r := receiver{to: atOnce}
		var got []string
		for i, conditions := range strings.Fields(minutes) {
			var kinds []string
			for _, n := range r.receive(statetest.New().View(), shopWith(conditions, time.Unix(1e9+60*int64(i), 0))) {
				kinds = append(kinds, n.Kind)
				if n.Kind == kindRecovered && n.Reason == api.ReasonSiteUnproven && !strings.Contains(n.Title, "shop.test") {
					t.Errorf("%s: %q names no site", minutes, n.Title)
				}
			}
			if kinds == nil {
				kinds = []string{"-"}
			}
			got = append(got, strings.Join(kinds, "+"))
		}
		if got := strings.Join(got, " "); got != want {
			t.Errorf("%s: sent %q, want %q", minutes, got, want)
		}
	}
}

func TestOnlyAGoodAnswerOfAPageSendsARecovery(t *testing.T) {
	for page, want := range map[state.PageState]int{"": 1, state.PageLapsed: 0} {
		r := receiver{to: atOnce}
		now := time.Unix(1e9, 0)
		fork := state.Fork(statetest.New().View())
		if sent := r.receive(fork.View(), shopWith("page", now)); len(sent) != 1 {
			t.Fatalf("a failing page has sent %+v", sent)
		}
		record := state.RouteRegressions.OnNode("n1").Set("shop/1", state.RouteFault{Service: "web", Page: page})
		if _, err := fork.Try(now, []state.Item{{state.Set("n1", state.Node{Name: "n1", Role: state.RoleServer}), record}}); err != nil {
			t.Fatal(err)
		}
		if sent := r.receive(fork.View(), shopWith("well", now.Add(time.Hour))); len(sent) != want {
			t.Errorf("page %q: sent %+v, want %d messages", page, sent, want)
		}
	}
}

func TestOpenAlertHidesNoLaterOutage(t *testing.T) {
	for minutes, want := range map[string]int{
		"errors+maintenance maintenance maintenance errors+maintenance": 2,
		"web+db db db web+db":                               3,
		"errors+maintenance maintenance stopped errors":     2,
		"errors+maintenance maintenance errors+maintenance": 1, // a short gap
		"errors failing failing errors":                     1, // it has never worked
	} {
		r := receiver{to: atOnce}
		outages := 0
		for i, conditions := range strings.Fields(minutes) {
			for _, n := range r.receive(statetest.New().View(), shopWith(conditions, time.Unix(1e9+60*int64(i), 0))) {
				if n.Kind == kindDegraded && n.Reason != api.ReasonStopped {
					outages++
				}
			}
		}
		if outages != want {
			t.Errorf("%s: sent %d outages, want %d", minutes, outages, want)
		}
	}
}

func TestUpgradeDoesNotResolveTheNoteOfAnOutsideUpstream(t *testing.T) {
	n := notification{Kind: kindNotice, Stack: "shop", Reason: api.ReasonSiteUnproven, Title: "a site is not known to work"}
	open := &problem{notification: n, Recovery: "Resolved: " + n.Title}
	r := receiver{atOnce, Progress{map[string]topic{"notice/site.unproven/shop": {Open: open}}}}
	if sent := r.receive(statetest.New().View(), shopWith("outside", time.Now())); len(sent) > 0 {
		t.Errorf("sent %+v", sent)
	}
}

func TestCommitThatWaitsForUnpinIsSent(t *testing.T) {
	withCluster(t, api.NotifySettings{}, func(c *testCluster) {
		stack := state.Stack{
			Name:    "shop",
			Wanted:  state.Wanted{Release: "bad", Decision: state.DecisionAccepted},
			Applied: &state.Applied{Release: "good"},
			Outcome: state.Outcome{Kind: state.Deployed, Release: "good"},
			History: []state.Outcome{{Kind: state.Deployed, Release: "bad"}},
			Pinned:  &state.Reason{ID: catalog.StackPinned, Message: "rolled back"},
		}
		c.apply(state.Set("shop", stack))
		c.expect(time.Hour)
		stack.Wanted.Release = "fix"
		c.apply(state.Set("shop", stack))
		c.expect(time.Hour, "blocked shop x1")
	})
}
