package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/tasks/taskops"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

func textFile(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(text)} }

var noVPN = rule("vpn", `deny contains {"service": s.name, "message": "No VPN."} if {
	some s in input.stack.services
	startswith(s.containers[_].image, "vpn:")
}`)

func TestNothingThatPolicyDeniesStarts(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.push("rules", revision{id: "p1", policy: fstest.MapFS{}})
	r.push("fleet", revision{id: "c1", stacks: "net\n  wg vpn:1 monitor=1ms\n  web web:1 monitor=1ms\n  tick vpn:1 job schedule=0_3_1_1_*"})
	r.install = func(n *Node) { n.Add(taskops.New(n.Host())) }
	r.start(setup{sources: []state.Source{{Name: "fleet"}, {Name: "rules", Policy: true}}})
	r.status("net", status.Synced, "")
	r.push("rules", revision{id: "p2", policy: fstest.MapFS{"vpn.rego": noVPN}})
	r.status("net", status.Blocked, "No VPN")
	try := func(op api.Operation) (string, error) {
		op.ID, op.Stack = api.NewRequestID(), "net"
		res, err := r.Operate(t.Context(), op)
		return res.Message, err
	}
	denied := func(op api.Operation) {
		t.Helper()
		op.ID, op.Stack = api.NewRequestID(), "net"
		handle := r.handlerFor(op.Kind)
		if handle == nil { // its feature is not installed
			handle = func(context.Context, feature.Request) (api.Result, error) { return api.Result{}, nil }
		}
		run := func(ctx context.Context) (api.Result, error) { return r.dispatch(ctx, op, handle) }
		if _, err := r.deploy.RunGated(t.Context(), op, run); api.KindOf(err) != api.Denied || !strings.Contains(err.Error(), "custom/vpn") {
			t.Errorf("%s %s: %v", op.Kind, op.Service, err)
		}
	}
	denied(api.Operation{Kind: api.OpJobRun, Service: "tick"})
	denied(api.Operation{Kind: api.OpRun, Service: "wg"})
	denied(api.Operation{Kind: api.OpRestart, Service: "wg"})
	denied(api.Operation{Kind: api.OpRestart, Service: "web"}) // it would stay queued
	for _, verb := range []string{"stop", "start", "restart"} {
		denied(api.CallDocker.With(api.Operation{Service: "wg"}, api.DockerCall{Verb: verb}))
	}
	denied(api.RehearseRestore.With(api.Operation{}, api.Rehearsal{
		SnapshotSelection: api.SnapshotSelection{Items: []api.SnapshotUse{{Service: "wg"}}},
	}))
	for service, warns := range map[string]bool{"wg": true, "web": false} {
		message, err := try(api.Operation{Kind: api.Stop.Kind, Service: service})
		if err != nil || strings.Contains(message, "`gitopsctl start` would now be denied") != warns {
			t.Errorf("stop %s: %s, %v", service, message, err)
		}
	}
	denied(api.Operation{Kind: api.Start.Kind})
	denied(api.Operation{Kind: api.Start.Kind, Service: "wg"})
	if _, err := try(api.Operation{Kind: api.Start.Kind, Service: "web"}); err != nil {
		t.Errorf("start of a service that policy allows: %v", err)
	}
}

func TestPolicyWithUnusedInputIsRefused(t *testing.T) {
	t.Parallel()
	s := setup{sources: []state.Source{{Name: "fleet"}, {Name: "rules", Policy: true}}}
	r := newRig(t)
	r.push("rules", revision{id: "p1", policy: fstest.MapFS{"vpn.rego": noVPN}})
	r.push("fleet", revision{id: "c1", stacks: "net\n  wg vpn:1"})
	r.start(s)
	r.status("net", status.Blocked, "No VPN")
	refused := func(accepted, text string) {
		t.Helper()
		r.until("the refusal "+text, func(v *state.View) bool {
			e, _ := v.Sources.Get("rules")
			return e.Value.Accepted.Commit == scenario.Commit(accepted) && strings.Contains(fmt.Sprint(e.Value.Trouble), text)
		})
	}
	r.push("rules", revision{id: "p2", policy: fstest.MapFS{"policy.yaml": textFile("sources: {flete: {}}")}})
	refused("p1", "there is no source flete; write fleet")
	misplaced := revision{id: "p3", policy: fstest.MapFS{"old/policy.yaml": textFile(""), "old/vpn.rego": noVPN}}
	r.push("rules", misplaced)
	refused("p1", "old/policy.yaml")

	// An earlier release has accepted that revision. It stays in force.
	e, _ := r.View().Sources.Get("rules")
	e.Value.Accepted, e.Value.Trouble, e.Value.PolicyHash = e.Value.Seen, nil, "earlier"
	r.put(state.Set("rules", e.Value))
	r.stop()
	r.push("fleet", revision{id: "c2", stacks: "net\n  wg vpn:1\nother\n  wg vpn:1\nshop\n  web web:1 monitor=1ms"})
	r.start(s)
	r.status("other", status.Blocked, "No VPN")
	r.status("shop", status.Synced, "")
	r.push("rules", misplaced)
	refused("p3", "old/policy.yaml")
}

func TestExemptionIsAnnounced(t *testing.T) {
	t.Parallel()
	src, err := policy.LoadSource(fstest.MapFS{
		"vpn.rego": noVPN, "exemptions.yaml": textFile("exemptions: [{rule: custom/vpn, stack: net, reason: old, until: 2030-01-20}]"),
	})
	if err != nil {
		t.Fatal(err)
	}
	r := newRig(t)
	r.at("2030-01-06T12:00:00Z")
	r.push("fleet", revision{id: "c1", stacks: "net\n  wg vpn:1 monitor=1ms"})
	r.start(setup{policy: policy.Options{Source: src}, sources: []state.Source{{Name: "fleet"}}})
	r.status("net", status.Synced, "")
	if notices := r.reviewer.Notices(r.View()); len(notices) > 0 {
		t.Errorf("15 days before: %v", notices)
	}
	r.at("2030-01-07T12:00:00Z")
	if notices := r.reviewer.Notices(r.View()); len(notices) != 1 || !strings.Contains(notices[0].Message, "custom/vpn ends after 2030-01-20") {
		t.Errorf("14 days before: %v", notices)
	}
	var samples []string
	r.reviewer.Metrics(func(_ *api.Metric, value float64, labels ...string) {
		samples = append(samples, fmt.Sprint(int64(value), labels))
	})
	if got := fmt.Sprint(samples); got != "[1895184000 [net]]" {
		t.Errorf("the metric is %s", got)
	}
}
