package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/policy"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func rule(name, body string) *fstest.MapFile {
	text := "# METADATA\n# title: The rule " + name + "\n# custom:\n#   way_out: Wait until Monday.\npackage custom." + name + "\n\n" + body + "\n"
	return &fstest.MapFile{Data: []byte(text)}
}

const friday, monday = "2030-01-04T12:00:00Z", "2030-01-07T12:00:00Z"

var noFridays = rule("fridays", `
deny contains {"service": step.service, "message": sprintf("%s would be replaced on a Friday.", [step.service])} if {
	input.stack.name == "shop"
	some step in input.plan
	step.action == "replace"
	time.weekday(time.parse_rfc3339_ns(input.now)) == "Friday"
}

deny contains {"message": "shop would be removed."} if {
	some step in input.plan
	step.action == "remove"
	not step.service
}`)

// What a user's rule at the plan gate denies is not begun: the stack is Blocked with the rule's words, everything else goes on, what runs is healed, and the gate is asked
// again as time passes.
func TestPlanGate(t *testing.T) {
	t.Parallel()
	src, err := policy.LoadSource(fstest.MapFS{"fridays.rego": noFridays})
	if err != nil {
		t.Fatal(err)
	}
	s := setup{policy: policy.Options{Source: src}, sources: []state.Source{{Name: "fleet"}}}
	r := newRig(t)
	r.at(friday)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms\nblog\n  www www:1 monitor=1ms\nwiki\n  w w:1 monitor=1ms"})
	r.start(s)
	r.status("shop", status.Synced, "")
	r.status("blog", status.Synced, "")
	r.push("fleet", revision{id: "c2", stacks: "shop\n  web web:2 monitor=1ms\n  new new:1 monitor=1ms\nblog\n  www www:2 monitor=1ms\nwiki\n  w w:1 monitor=1ms"})
	st := r.status("shop", status.Blocked, "web would be replaced on a Friday. Wait until Monday. [custom/fridays]")
	if st.Reasons[0].ID != catalog.PolicyDenied || st.Health != status.Healthy {
		t.Errorf("%+v", st)
	}
	r.status("blog", status.Synced, "")
	if e, _ := r.View().Stacks.Get("shop"); e.Value.Wanted.Verdict.Policy != r.reviewer.PolicyHash() || !e.Value.Wanted.Verdict.Deny {
		t.Errorf("the verdict: %+v", e.Value.Wanted.Verdict)
	}
	if got := r.tasks("shop"); got != "web:1" {
		t.Errorf("shop runs %s", got)
	}
	r.loseTask("shop/web.1.1")
	r.until("shop is healed", func(*state.View) bool { return r.tasks("shop") == "web:1" })

	op := api.Operation{Kind: api.OpRestart, ID: "1", Stack: "shop"}
	if _, err := r.Operate(t.Context(), op); api.KindOf(err) != api.Denied || !strings.Contains(err.Error(), "custom/fridays") {
		t.Errorf("a restart by a person: %v", err)
	}
	op.ID, op.Stack = "2", "blog"
	if _, err := r.Operate(t.Context(), op); err != nil {
		t.Errorf("a restart of another stack: %v", err)
	}
	p, err := r.planner.PlanRevision(t.Context(), "fleet", "")
	if err != nil || !strings.Contains(fmt.Sprint(p.Steps), "block") || !strings.Contains(fmt.Sprint(p.Findings), "custom/fridays") {
		t.Errorf("the plan does not show the denial: %v %v", p, err)
	}
	// A prune of the whole stack, and a person who takes the source away.
	r.push("fleet", revision{id: "c3", stacks: "blog\n  www www:2 monitor=1ms\nwiki\n  w w:1 monitor=1ms"})
	r.status("shop", status.Blocked, "shop would be removed")
	if _, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSourceRemove, ID: "3", Source: "fleet"}); api.KindOf(err) != api.Denied {
		t.Errorf("a source that holds shop was removed: %v", err)
	}
	r.push("fleet", revision{id: "c2", stacks: "shop\n  web web:2 monitor=1ms\n  new new:1 monitor=1ms\nblog\n  www www:2 monitor=1ms\nwiki\n  w w:1 monitor=1ms"})
	r.status("shop", status.Blocked, "on a Friday")
	index := r.View().Index
	r.at(monday)
	r.status("shop", status.Synced, "")
	if got := r.tasks("shop"); got != "new:1 web:2" {
		t.Errorf("on Monday shop runs %s", got)
	}
	if index == r.View().Index {
		t.Error("nothing happened")
	}
}

// A warning about what is done to a stack is of a moment; it stays to be seen, in whatever is looked at again, until the stack is told to be something else.
func TestPlanWarningStays(t *testing.T) {
	t.Parallel()
	src, err := policy.LoadSource(fstest.MapFS{"busy.rego": rule("busy", `
warn contains {"service": step.service, "message": sprintf("%s is replaced at a busy hour.", [step.service])} if {
	some step in input.plan
	step.action == "replace"
}`)})
	if err != nil {
		t.Fatal(err)
	}
	s := setup{policy: policy.Options{Source: src}, sources: []state.Source{{Name: "fleet"}}}
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  db db:1 monitor=1ms\n  web web:1 monitor=1ms"})
	r.start(s)
	r.status("shop", status.Synced, "")
	warnings := func(want int) {
		t.Helper()
		r.status("shop", status.Synced, "")
		e, _ := r.View().Stacks.Get("shop")
		n := 0
		for _, p := range e.Value.Wanted.Problems {
			if p.Rule == "custom/busy" && p.Service == "web" {
				n++
			}
		}
		if n != want {
			t.Errorf("%s has %d warnings, want %d: %v", e.Value.Wanted.Revision, n, want, e.Value.Wanted.Problems)
		}
	}
	sync := func(commit string) {
		t.Helper()
		if _, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSync, ID: api.NewRequestID(), Source: "fleet"}); err != nil {
			t.Fatal(err)
		}
		r.until(commit+" is accepted", func(v *state.View) bool {
			e, _ := v.Sources.Get("fleet")
			return e.Value.Accepted.Commit == scenario.Commit(commit)
		})
	}
	warnings(0)
	r.push("fleet", revision{id: "c2", stacks: "shop\n  db db:1 monitor=1ms\n  web web:2 monitor=1ms"})
	sync("c2")
	warnings(1)
	sync("c2")
	warnings(1)
	index := r.View().Index
	sync("c2")
	if r.View().Index != index {
		t.Error("looking at the same revision again changes something")
	}
	r.push("fleet", revision{id: "c3", stacks: "shop\n  db db:1 monitor=1ms\n  web web:2 monitor=1ms\nblog\n  www www:1"})
	sync("c3")
	warnings(1)
	r.stop()
	r.start(s)
	r.leads()
	sync("c3")
	warnings(1)
	r.push("fleet", revision{id: "c4", stacks: "shop\n  db db:2 monitor=1ms\n  web web:2 monitor=1ms\nblog\n  www www:1"})
	sync("c4")
	warnings(0)
}

// An agent that comes back with another policy while Git is out of reach judges what runs from the log, and what runs goes on.
func TestNewPolicyWithoutGit(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stacks := "shop\n  web web:1 monitor=1ms\nblog\n  www www:1 monitor=1ms"
	// Without these notices, the next sync would apply settings that an earlier version ignored.
	deferrals := []manifest.Problem{
		{Severity: manifest.Notice, Stack: "shop", Rule: "key-dormant"},
		{Severity: manifest.Notice, Stack: "shop", Rule: "log-driver-pending"},
		{Severity: manifest.Notice, Stack: "shop", Rule: "key-no-effect", Message: "COMPOSE_FILE has no effect"},
	}
	r.push("fleet", revision{id: "c1", stacks: stacks, problems: deferrals})
	s := setup{sources: []state.Source{{Name: "fleet"}}}
	r.start(s)
	r.status("shop", status.Synced, "")
	r.status("blog", status.Synced, "")
	r.stop()

	src, err := policy.LoadSource(fstest.MapFS{"noweb.rego": rule("noweb", `
deny contains {"service": service.name, "message": "web:1 is too old."} if {
	some service in input.stack.services
	some container in service.containers
	container.image == "web:1"
}`)})
	if err != nil {
		t.Fatal(err)
	}
	r.push("fleet", revision{err: errors.New("no route to host")})
	s.policy.Source = src
	r.start(s)
	st := r.status("shop", status.Blocked, "web:1 is too old. Wait until Monday. [custom/noweb]")
	if st.Health != status.Healthy || r.tasks("shop") != "web:1" {
		t.Errorf("what runs does not go on: %s, %s", st.Health, r.tasks("shop"))
	}
	for _, p := range deferrals {
		if !slices.Contains(st.Problems, p) {
			t.Errorf("the blocked stack lost the notice %s", p.Rule)
		}
	}
	r.status("blog", status.Synced, "")
	r.push("fleet", revision{id: "c1", stacks: stacks})
	r.until("the source is read again", func(v *state.View) bool { e, _ := v.Sources.Get("fleet"); return e.Value.Trouble == nil })
	r.status("shop", status.Blocked, "web:1 is too old")
	r.push("fleet", revision{id: "c2", stacks: strings.ReplaceAll(stacks, "web:1", "web:2")})
	r.status("shop", status.Synced, "")
}

// The policy source judges before anything is accepted, its newest good revision is in force, and what runs is judged by it at once.
func TestPolicySource(t *testing.T) {
	t.Parallel()
	noWeb := rule("noweb", `deny contains {"service": s.name, "message": "web:1 is old."} if { some s in input.stack.services; s.containers[_].image == "web:1" }`)
	s := setup{sources: []state.Source{{Name: "fleet"}, {Name: "rules", Policy: true}}}
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms"})
	r.push("rules", revision{id: "p0", err: errors.New("the remote end hung up")})
	r.start(s)
	r.until("the source waits for the policy", func(v *state.View) bool {
		e, _ := v.Sources.Get("fleet")
		return e.Value.Trouble != nil && e.Value.Trouble.ID == catalog.PolicyMissing
	})
	if n := r.View().Stacks.Len(); n != 0 {
		t.Fatalf("%d stacks were accepted without the policy", n)
	}
	r.push("rules", revision{id: "p1", policy: fstest.MapFS{}})
	r.status("shop", status.Synced, "")
	first := r.reviewer.PolicyHash()

	r.push("rules", revision{id: "p2", policy: fstest.MapFS{"noweb.rego": noWeb}})
	st := r.status("shop", status.Blocked, "web:1 is old. Wait until Monday. [custom/noweb]")
	if st.Health != status.Healthy || r.tasks("shop") != "web:1" {
		t.Errorf("what runs was touched: %s %s", st.Health, r.tasks("shop"))
	}
	e, _ := r.View().Sources.Get("rules")
	if stack, _ := r.View().Stacks.Get("shop"); e.Value.PolicyHash == first || stack.Value.Wanted.Verdict.Policy != e.Value.PolicyHash || e.Value.Accepted.Commit != scenario.Commit("p2") {
		t.Errorf("the source says %s, the verdict %s", e.Value.PolicyHash, stack.Value.Wanted.Verdict.Policy)
	}
	r.loseTask("shop/web.1.1")
	r.until("the denied stack is healed", func(*state.View) bool { return r.tasks("shop") == "web:1" })

	broken := fstest.MapFS{"noweb.rego": &fstest.MapFile{Data: []byte("package custom.noweb\n\ndeny contains x")}}
	r.push("rules", revision{id: "p3", policy: broken})
	r.until("the broken policy is refused in words", func(v *state.View) bool {
		e, _ := v.Sources.Get("rules")
		return e.Value.Trouble != nil && e.Value.Trouble.ID == catalog.PolicyBroken && strings.Contains(e.Value.Trouble.Message, "noweb.rego:1") &&
			e.Value.Accepted.Commit == scenario.Commit("p2")
	})
	if _, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSync, ID: "sync", Source: "rules"}); api.KindOf(err) != api.Denied || !strings.Contains(err.Error(), "noweb.rego:1") {
		t.Errorf("a sync of the broken policy: %v", err)
	}
	r.push("fleet", revision{id: "c2", stacks: "shop\n  web web:1 monitor=1ms\nblog\n  web web:1"})
	r.status("blog", status.Blocked, "custom/noweb")

	// After a restart, nothing is judged by anything else than the policy that was accepted last. Nor is it where a server takes the lead that knows the built-in rules only,
	// since it was not told of the policy source before it started.
	r.stop()
	r.push("rules", revision{id: "p2", err: errors.New("no route to host")})
	r.push("fleet", revision{id: "c3", stacks: "shop\n  web web:1 monitor=1ms\nblog\n  web web:1\nwiki\n  web web:1"})
	r.lead = func(ctx context.Context, term uint64) error {
		r.reviewer.UseLocalPolicy()
		return r.leadTerm(ctx, term)
	}
	r.start(s)
	r.until("the source waits for the policy again", func(v *state.View) bool {
		e, _ := v.Sources.Get("fleet")
		return e.Value.Trouble != nil && e.Value.Trouble.ID == catalog.PolicyMissing
	})
	r.push("rules", revision{id: "p2", policy: fstest.MapFS{"noweb.rego": noWeb}})
	r.status("wiki", status.Blocked, "custom/noweb")

	for _, bad := range []api.SourceSpec{
		{Name: "more", URL: "/srv/more", Policy: true}, // a second one
		{Name: "rules", URL: "/srv/rules"},             // as a source of stacks
		{Name: "fleet", URL: "/srv/fleet", Policy: true},
	} {
		if _, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSourceAdd, ID: bad.Name, SourceSpec: &bad}); api.KindOf(err) != api.Conflict {
			t.Errorf("%s: %v", bad.Name, err)
		}
	}
	r.push("rules", revision{id: "p4", policy: broken})
	if p, err := r.planner.PlanRevision(t.Context(), "rules", ""); err != nil || !p.Denied() {
		t.Errorf("a plan of a broken policy: %+v, %v", p, err)
	}
	p, err := r.planner.PlanBundle(t.Context(), &manifest.Bundle{Source: "rules", Policy: []byte("{}")})
	if err != nil || p.Denied() || !strings.Contains(report.Verdict(p), "0 would be blocked, 3 released.") {
		t.Errorf("a plan of a policy that releases three stacks: %+v, %v", p, err)
	}
	if _, err := r.Operate(t.Context(), api.Operation{Kind: api.OpSourceRemove, ID: "rm", Source: "rules"}); err != nil {
		t.Fatal(err)
	}
	r.status("shop", status.Synced, "")
	r.status("wiki", status.OutOfSync, "")
}

// The plan of a policy fails for faulty rules, and warns of limits that it lifts or that are already exceeded.
func TestPlanOfPolicyChecksRulesAndLimits(t *testing.T) {
	t.Parallel()
	file := func(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(text)} }
	limits := file("sources: {fleet: {quota: {tasks: 5}, hosts: [shop.test]}}")
	never := rule("never", `deny contains "no" if input.stack.name == "other"`)
	test := func(stack string) *fstest.MapFile {
		return file(`package custom.never` + "\n" + `test_denies if count(deny) == 1 with input.stack.name as "` + stack + `"`)
	}
	crash := rule("crash", "one := s.name if { some s in input.stack.services }\n"+`deny contains "no" if one == "x"`)
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms\n  api api:1 monitor=1ms"})
	r.push("rules", revision{id: "p1", policy: fstest.MapFS{"policy.yaml": limits, "never.rego": never}})
	r.start(setup{sources: []state.Source{{Name: "fleet"}, {Name: "rules", Policy: true}}})
	r.status("shop", status.Synced, "")
	for _, c := range []struct {
		name     string
		file     *fstest.MapFile
		isDenied bool
		want     string
	}{
		{"never_test.rego", test("other"), false, "Verdict: valid."},
		{"never_test.rego", test("shop"), true, "Verdict: faulty."},
		{"crash.rego", crash, true, "Warning: Blocks stack shop of source fleet. Verdict: faulty."},
		{"never.rego", nil, false, "Warning: Removes custom/never."},
		{"policy.yaml", nil, false, "Warning: Lifts the limits of source fleet on hosts"},
		{"policy.yaml", file("level: off"), false, "Warning: Lowers the baseline rules from enforce to off."},
		{"policy.yaml", file("sources: {fleet: {quota: {tasks: 1}, hosts: []}}"), false, "Warning: Source fleet already exceeds"},
		{"policy.yaml", file("sources: {fleet: {quota: {tasks: 5}, hosts: [], nodes: [n9]}}"), false, "fleet has tasks on n1"},
	} {
		files := fstest.MapFS{"policy.yaml": limits, "never.rego": never}
		if files[c.name] = c.file; c.file == nil {
			delete(files, c.name)
		}
		src, err := policy.LoadSource(files)
		if err != nil {
			t.Fatal(err)
		}
		p, err := r.planner.PlanBundle(t.Context(), &manifest.Bundle{Source: "rules", Policy: policy.EncodeProposal(src, files)})
		got := fmt.Sprint(report.Headline(p), p.Problems)
		if err != nil || p.Denied() != c.isDenied || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q and %v, want %q", c.name, got, err, c.want)
		}
	}
}

// When an exemption ends, what used it is judged again: not at the next look at Git, and not ten minutes later.
func TestAnExemptionEnds(t *testing.T) {
	t.Parallel()
	src, err := policy.LoadSource(fstest.MapFS{
		"noweb.rego":      rule("noweb", `deny contains {"service": "web", "message": "web."} if input.stack.name == "shop"`),
		"exemptions.yaml": &fstest.MapFile{Data: []byte("exemptions:\n  - {rule: custom/noweb, stack: shop, reason: until Friday, until: 2030-01-03}")},
	})
	if err != nil {
		t.Fatal(err)
	}
	r := newRig(t)
	r.at("2030-01-03T23:55:00Z")
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms"})
	r.start(setup{policy: policy.Options{Source: src}, sources: []state.Source{{Name: "fleet"}}})
	r.until("shop is accepted", func(v *state.View) bool {
		e, _ := v.Stacks.Get("shop")
		return e.Value.Wanted.Decision == state.DecisionAccepted && !e.Value.Wanted.Verdict.Until.IsZero()
	})
	r.at("2030-01-03T23:59:58Z")
	r.status("shop", status.Blocked, "Its exemption expired on 2030-01-03.")
}

// A failed rollout returns to what ran before, and status shows the denial. A user cannot go back to it.
func TestRollbackToWhatPolicyDenies(t *testing.T) {
	t.Parallel()
	old := rule("old", `deny contains {"service": s.name, "message": "web:1 is old."} if { some s in input.stack.services; s.containers[_].image == "web:1" }`)
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms"})
	r.push("rules", revision{id: "p1", policy: fstest.MapFS{}})
	r.start(setup{sources: []state.Source{{Name: "fleet"}, {Name: "rules", Policy: true}}})
	r.status("shop", status.Synced, "")
	r.push("rules", revision{id: "p2", policy: fstest.MapFS{"old.rego": old}})
	r.status("shop", status.Blocked, "web:1 is old.")
	r.push("fleet", revision{id: "c2", stacks: "shop\n  web bad:2 monitor=1ms"})
	r.until("shop is rolled back", func(v *state.View) bool {
		r.obey(v)
		e, _ := v.Stacks.Get("shop")
		return e.Value.Outcome.Kind == state.RolledBack && r.tasks("shop") == "web:1"
	})
	showsDenial := func(v *state.View) bool {
		return slices.ContainsFunc(r.Notices(v), func(n api.Notice) bool {
			return n.Stack == "shop" && n.ID == catalog.PolicyDenied && strings.Contains(n.Message, "custom/old")
		})
	}
	r.until("the denial is shown", showsDenial)
	op := api.Operation{Kind: api.OpRollback, ID: "back", Stack: "shop", Revision: "c1"}
	if _, err := r.Operate(t.Context(), op); api.KindOf(err) != api.Denied || !strings.Contains(err.Error(), "custom/old") {
		t.Errorf("a user's rollback: %v", err)
	}
	restart := api.Operation{Kind: api.OpRestart, ID: "restart", Stack: "shop"}
	if _, err := r.Operate(t.Context(), restart); api.KindOf(err) != api.Denied {
		t.Errorf("a restart of the denied version: %v", err)
	}
	r.push("rules", revision{id: "p3", policy: fstest.MapFS{"policy.yaml": {Data: []byte("level: enforce")}}})
	r.until("the denial has ended", func(v *state.View) bool { return !showsDenial(v) })
	op.ID = "again"
	if _, err := r.Operate(t.Context(), op); err != nil {
		t.Errorf("a rollback that is allowed again: %v", err)
	}
}

// The users of images that are on the node count for the rules about them.
func TestImageUsers(t *testing.T) {
	t.Parallel()
	src, err := policy.LoadSource(fstest.MapFS{"policy.yaml": &fstest.MapFile{Data: []byte("sets: {restricted: warn}")}})
	if err != nil {
		t.Fatal(err)
	}
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  a root:1\n  b user:1\n  c unknown:1"})
	r.start(setup{policy: policy.Options{Source: src}, sources: []state.Source{{Name: "fleet"}}, images: map[string]string{"root:1": "", "user:1": "1000"}})
	r.until("shop is judged", func(v *state.View) bool { e, ok := v.Stacks.Get("shop"); return ok && e.Value.Wanted.Release != "" })
	st, _ := r.View().Stacks.Get("shop")
	var got []string
	for _, p := range st.Value.Wanted.Problems {
		if p.Rule == "restricted/non-root" {
			got = append(got, p.Service+": "+p.Message)
		}
	}
	text := strings.Join(got, "\n")
	if !strings.Contains(text, "neither the service nor the image sets a user") || !strings.Contains(text, "c: c may run as root: the service sets no user and the image's user is not known: registry unknown:1 does not answer.") || strings.Contains(text, "b:") {
		t.Errorf("findings about users:\n%s", text)
	}
}

var noRoot = rule("no_root", `
deny contains {"service": service.name, "message": "the image is root's."} if {
	some service in input.stack.services
	input.images[service.containers[0].image].user == ""
}

deny contains {"service": service.name, "message": sprintf("not known: %s.", [trouble])} if {
	some service in input.stack.services
	trouble := input.images[service.containers[0].image].trouble
}`)

// Images that were never pulled are judged by what their registry says of them. It is asked once; again only where it did not answer, and where its answer was denied.
func TestImagesAreLookedUp(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	far := &registries{images: map[string]string{"user:1": "sha256:u 1000", "root:1": "sha256:r"}}
	asked := 0
	count := func() {
		t.Helper()
		if asked += strings.Count(far.questions(), "user:1"); asked > 1 {
			t.Errorf("a registry was asked %d times for one image", asked)
		}
	}
	r.push("rules", revision{id: "p1", policy: fstest.MapFS{"r.rego": noRoot}})
	r.push("fleet", revision{id: "c1", stacks: "a\n  a user:1\nb\n  b root:1\nc\n  c down:1\nd\n  d user:1"})
	r.start(setup{sources: []state.Source{{Name: "rules", Policy: true}, {Name: "fleet"}}, far: far})
	// runs waits until a stack has a task of the image that was judged.
	runs := func(stack, digest string) {
		t.Helper()
		r.until(stack+" runs "+digest, func(v *state.View) bool {
			for _, task := range v.Tasks.Below(stack + "/") {
				if task.Value.Images[stack] == digest {
					return true
				}
			}
			return false
		})
	}
	runs("a", "sha256:u")
	r.status("b", status.Blocked, "the image is root's.")
	r.status("c", status.Blocked, "not known: registry of down:1 does not answer.")
	runs("d", "sha256:u")
	count()

	far.set("down:1", "sha256:d 1000")
	r.at(time.Now().Add(2 * time.Minute).Format(time.RFC3339)) // no word of a person
	runs("c", "sha256:d")

	far.set("root:1", "sha256:r2 1000")
	r.Trigger("fleet") // as sync does
	runs("b", "sha256:r2")
	count()

	r.push("fleet", revision{id: "c2", stacks: "a\n  a user:1\nb\n  b root:1\nc\n  c down:1\nd\n  d other:1"})
	r.status("d", status.Blocked, "registry of other:1 does not answer.")
	far.set("other:1", "sha256:o 1000")
	far.set("user:1", "")
	r.at(time.Now().Add(time.Hour).Format(time.RFC3339)) // all verdicts are made again
	runs("d", "sha256:o")
	if st, _ := status.OfStack(r.View(), "a"); st.Sync == status.Blocked {
		t.Errorf("a renewal forgot what was known: %v", st.Reasons)
	}
	count()
}

// Once nodes have several platforms, registries are asked what images run on, each once, and tasks are placed there. One that nobody can tell of may run anywhere.
func TestPlatformsOfImages(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	far := &registries{runOn: map[string][]string{"arm:1": {"linux/arm64"}, "both:1": {"linux/amd64", "linux/arm64"}}}
	r.push("fleet", revision{id: "c1", stacks: "a\n  a arm:1 monitor=1ms\nb\n  b both:1 monitor=1ms\nc\n  c down:1 monitor=1ms"})
	r.start(setup{sources: []state.Source{{Name: "fleet"}}, far: far})
	r.status("a", status.Synced, "") // nothing else is there
	if got := far.questions(); got != "" {
		t.Errorf("all nodes have one platform, and asked was for %s", got)
	}
	r.put(state.Set("n2", state.Node{Name: "n2", Block: "10.1.16.0/20", Platform: "linux/arm64", CPU: 64e9, Memory: 64 << 30}))
	r.at(time.Now().Add(2 * time.Minute).Format(time.RFC3339)) // no word of a person
	knows := func(stack string, want ...string) {
		t.Helper()
		r.until("the platforms of "+stack+" to be known", func(v *state.View) bool {
			svc, _ := v.Services.Get(state.ServiceKey(stack, stack))
			spec, _ := v.Specs.Get(svc.Value.Target)
			return slices.Equal(spec.Value.Platforms, want)
		})
	}
	knows("a", "linux/arm64")
	knows("b", "linux/amd64", "linux/arm64")
	knows("c")
	if got := far.questions(); got != "arm:1 both:1 down:1" {
		t.Errorf("asked was for %q", got)
	}
	r.push("fleet", revision{id: "c2", stacks: "a\n  a arm:1 monitor=1ms\nb\n  b both:1 monitor=1ms\nc\n  c down:1 monitor=1ms\nd\n  d arm:1 replicas=4"})
	r.status("d", status.Synced, "")
	for id, task := range r.View().Tasks.Below("d/") {
		if task.Value.Node != "n2" {
			t.Errorf("%s is on %s, where its image does not run", id, task.Value.Node)
		}
	}
	if got := far.questions(); strings.Contains(got, "both:1") || strings.Count(got, "arm:1") != 1 {
		t.Errorf("asked was for %q, want only what nobody knew", got)
	}
}

// A policy that begins to ask about images has registries asked about what runs, too.
func TestNewPolicyLooksImagesUp(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	far := &registries{images: map[string]string{"user:1": "sha256:u 1000", "root:1": "sha256:r"}}
	r.push("rules", revision{id: "p1", policy: fstest.MapFS{}})
	r.push("fleet", revision{id: "c1", stacks: "a\n  a user:1 monitor=1ms\nb\n  b root:1 monitor=1ms\n"})
	r.start(setup{sources: []state.Source{{Name: "rules", Policy: true}, {Name: "fleet"}}, far: far})
	r.status("a", status.Synced, "")
	r.status("b", status.Synced, "")
	if got := far.questions(); got != "" {
		t.Errorf("nobody wants to know, but asked was for %s", got)
	}
	r.push("rules", revision{id: "p2", policy: fstest.MapFS{"r.rego": noRoot}})
	r.status("b", status.Blocked, "the image is root's.")
	r.status("a", status.Synced, "")
}
