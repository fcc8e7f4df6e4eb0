package cluster

import (
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func (r *rig) printPolicyPlan(src policy.Source) string {
	r.t.Helper()
	p, err := r.planner.PlanBundle(r.t.Context(), &manifest.Bundle{Source: "rules", Policy: manifest.Canonical(src)})
	if err != nil {
		r.t.Fatal(err)
	}
	var out strings.Builder
	report.Text{Out: &out, Width: 200}.Plan(p)
	return out.String()
}

// loosenings returns the messages of the events that announce a looser policy.
func loosenings(v *state.View) (messages []string) {
	for _, e := range v.Events.All() {
		if e.Value.Reason.ID == api.ReasonPolicyLoosened {
			messages = append(messages, e.Value.Reason.Message)
		}
	}
	return messages
}

func TestPlanShowsEveryFieldOfAPolicy(t *testing.T) {
	t.Parallel()
	const position = "a position has no effect"
	except := map[string]string{
		"Unread":          "such a policy is refused",
		"Modules.Name":    "code is compared by package, whatever its file",
		"Exemptions.File": position, "Exemptions.Line": position,
		"Node.Scan.Exemptions.File": position, "Node.Scan.Exemptions.Line": position,
	}
	makeValid := func(src policy.Source) policy.Source {
		for i, x := range src.Exemptions {
			src.Exemptions[i].Rule = []string{"baseline/host-paths", "baseline/privileged", "baseline/capabilities"}[len(x.Rule)]
		}
		for i, m := range src.Modules {
			src.Modules[i] = policy.Module{Name: "lib.rego", Source: "package custom.lib\n" + m.Source + " := 1"}
		}
		return src
	}
	r := newRig(t)
	r.start(setup{})
	r.leads()
	scenario.EachField(t, except, func(path string, before, after policy.Source) {
		if err := r.SetOwnPolicy(t.Context(), makeValid(before)); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		if got := r.printPolicyPlan(makeValid(after)); !strings.Contains(got, "~ update   source rules") {
			t.Errorf("a change of %s is not shown:\n%s", path, got)
		}
	})
}

func TestLoosenedPolicyIsAnnouncedAndAnEmptiedOneWaits(t *testing.T) {
	t.Parallel()
	quota := func(tasks string) fstest.MapFS {
		return fstest.MapFS{"policy.yaml": {Data: []byte("sources: {fleet: {quota: {tasks: " + tasks + "}}}")}}
	}
	r := newRig(t)
	activate := func(id string, files fstest.MapFS) {
		r.push("rules", revision{id: id, policy: files})
		r.until(id+" is in force", func(v *state.View) bool {
			for _, e := range v.Events.All() {
				if e.Value.Kind == state.EventPolicy && e.Value.Revision.Commit == scenario.Commit(id) {
					return true
				}
			}
			return false
		})
	}
	sources := setup{sources: []state.Source{{Name: "fleet"}, {Name: "rules", Policy: true}}}
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms"})
	r.push("rules", revision{id: "p1", policy: quota("3")})
	r.start(sources)
	r.status("shop", status.Synced, "")
	activate("p2", quota("2"))
	if got := loosenings(r.View()); len(got) > 0 {
		t.Errorf("a stricter policy is announced: %q", got)
	}

	r.stop()
	r.push("rules", revision{id: "p3", policy: quota("5")})
	r.start(sources)
	activate("p3", quota("5"))
	if got := loosenings(r.View()); len(got) != 1 || !strings.Contains(got[0], "Lifts the limits of source fleet on quota") {
		t.Errorf("a quota that was raised during a restart: got %q", got)
	}

	plan := r.printPolicyPlan(policy.Source{})
	if !strings.Contains(plan, "[policy.emptied]") || !strings.Contains(plan, "released.\nVerdict: approval required.") {
		t.Errorf("the plan of an empty policy:\n%s", plan)
	}
	inForce := r.reviewer.PolicyHash()
	r.push("rules", revision{id: "p4", policy: fstest.MapFS{}})
	r.until("the empty policy waits", func(v *state.View) bool {
		return slices.ContainsFunc(v.Sources.Ref("rules").Value.Waiting, func(why state.Reason) bool { return why.ID == "policy.emptied" })
	})
	r.leads()
	if r.reviewer.PolicyHash() != inForce {
		t.Error("the empty policy is in force without approval")
	}
	if _, err := r.Operate(t.Context(), api.Operation{Kind: api.OpApprove, ID: "approve", Source: "rules"}); err != nil {
		t.Fatal(err)
	}
	r.until("the empty policy is announced", func(v *state.View) bool { return len(loosenings(v)) == 2 })
	r.push("rules", revision{id: "p5", policy: fstest.MapFS{}})
	r.until("a policy that stays empty does not wait", func(v *state.View) bool {
		return v.Sources.Ref("rules").Value.Accepted.Commit == scenario.Commit("p5")
	})
}

func TestOnlyALooserPolicyWithoutContentCountsAsEmptied(t *testing.T) {
	t.Parallel()
	const strict = "hostPaths: []"
	const exempts = "exemptions: [{rule: baseline/privileged, stack: vpn, reason: r, until: never}]"
	type files struct{ settings, exemptions string }
	load := func(f files) fstest.MapFS {
		return fstest.MapFS{policy.SettingsFile: textFile(f.settings), policy.ExemptionsFile: textFile(f.exemptions)}
	}
	for before, changes := range map[files]map[files]int{
		{strict, exempts}:   {{}: 1, {"# hostPaths: []", ""}: 1, {"", exempts}: 1, {"", "exemptions: []"}: 1, {"{}", ""}: 0},
		{"", exempts}:       {{}: 0, {"", "exemptions: []"}: 0, {"", strings.Replace(exempts, "vpn", "shop", 1)}: 0},
		{"level: warn", ""}: {{}: 0},
	} {
		r := newRig(t)
		r.push("rules", revision{id: "p1", policy: load(before)})
		r.start(setup{sources: []state.Source{{Name: "rules", Policy: true}}})
		r.until("the policy is recorded", func(v *state.View) bool {
			source, _ := v.Sources.Get("rules")
			return admission.PolicyVersion(v) != source.Value.PolicyHash
		})
		for after, waits := range changes {
			src, err := policy.LoadSource(load(after))
			if err != nil {
				t.Fatal(err)
			}
			p, err := r.planner.PlanBundle(t.Context(), &manifest.Bundle{Source: "rules", Policy: policy.EncodeProposal(src, load(after))})
			if err != nil || p.Summary.Waiting != waits {
				t.Errorf("from %q to %q: got %d waits and %v", before, after, p.Summary.Waiting, err)
			}
		}
	}
}

func TestPolicyThatChangedWhileTheAgentWasStoppedIsAnnounced(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start(setup{policy: policy.Options{Source: policy.Source{HostPaths: []string{"/srv"}}}})
	r.until("the policy is recorded", func(v *state.View) bool { return admission.PolicyVersion(v) != "" })
	r.stop()
	r.start(setup{})
	r.until("it is announced", func(v *state.View) bool { return len(loosenings(v)) == 1 })
}

func TestOvercommittedNodeIsOneConcern(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms replicas=2"})
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	r.status("shop", status.Synced, "")
	r.push("fleet", revision{id: "c2", stacks: "shop\n  web web:1 monitor=1ms replicas=2 reserve=2000GiB"})
	r.until("the node is reported", func(v *state.View) bool {
		r.obey(v)
		notices := r.Notices(v)
		return len(notices) == 1 && notices[0].ID == "node.overcommitted" && notices[0].Node == "n1"
	})
}
