package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/scenario"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// bans returns a policy that denies the services with some images.
func bans(images ...string) fstest.MapFS {
	return fstest.MapFS{"banned.rego": rule("banned", fmt.Sprintf(`deny contains {"service": s.name, "message": "Banned."} if {
	some s in input.stack.services
	s.containers[_].image in split(%q, " ")
}`, strings.Join(images, " ")))}
}

var withPolicySource = []state.Source{{Name: "fleet"}, {Name: "rules", Policy: true}}

// startShop runs a node on which the stack shop is deployed.
func startShop(t *testing.T, rules fstest.MapFS, services string, s setup) *rig {
	t.Helper()
	r := newRig(t)
	r.push("rules", revision{id: "p0", policy: rules})
	r.push("fleet", revision{id: "c0", stacks: "shop\n" + services})
	s.sources = withPolicySource
	r.start(s)
	r.outcome(state.Deployed)
	return r
}

// merge pushes a commit, and waits until it is reviewed and the decision loop has seen it.
func (r *rig) merge(source string, rev revision) {
	r.t.Helper()
	r.push(source, rev)
	r.until(rev.id+" is reviewed", func(v *state.View) bool {
		e, _ := v.Sources.Get(source)
		return e.Value.Seen.Commit == scenario.Commit(rev.id)
	})
	r.leads()
	r.leads()
}

func (r *rig) outcome(want state.OutcomeKind) {
	r.t.Helper()
	r.until("shop is "+string(want), func(v *state.View) bool {
		r.obey(v)
		e, _ := v.Stacks.Get("shop")
		return e.Value.Outcome.Kind == want
	})
}

// runs waits until the tasks of shop have some images, in any order.
func (r *rig) runs(images ...string) {
	r.t.Helper()
	r.until(fmt.Sprint("shop runs ", images), func(v *state.View) bool {
		r.obey(v)
		return slices.Equal(slices.Sorted(strings.FieldsSeq(r.tasks("shop"))), images)
	})
}

// runsDigest waits until all tasks of a service of shop have a digest.
func (r *rig) runsDigest(service, want string) {
	r.t.Helper()
	r.until(service+" runs "+want, func(v *state.View) bool {
		r.obey(v)
		var digests []string
		for _, t := range v.TasksOf("shop/" + service) {
			digests = append(digests, t.Value.Images[service])
		}
		return slices.Equal(slices.Compact(digests), []string{want})
	})
}

func (r *rig) command(op api.Operation) error {
	op.ID = api.NewRequestID()
	op.Stack = "shop"
	_, err := r.Operate(r.t.Context(), op)
	return err
}

func (r *rig) allows(op api.Operation) {
	r.t.Helper()
	if err := r.command(op); err != nil {
		r.t.Fatalf("%s: %v", op.Kind, err)
	}
}

func (r *rig) denies(op api.Operation, rule string) {
	r.t.Helper()
	if err := r.command(op); api.KindOf(err) != api.Denied || !strings.Contains(err.Error(), rule) {
		r.t.Errorf("%s: got %v, want a denial by %s", op.Kind, err, rule)
	}
}

func TestDenialHoldsNoAbort(t *testing.T) {
	t.Parallel()
	const web = "  web web:%d replicas=2 monitor=1ms canary=1,promote"
	for _, banned := range [][]string{{"web:2"}, {"web:1", "web:2"}} {
		r := startShop(t, bans(), fmt.Sprintf(web, 1), setup{})
		r.merge("fleet", revision{id: "c1", stacks: "shop\n" + fmt.Sprintf(web, 2)})
		r.runs("web:1", "web:2")
		r.merge("rules", revision{id: "p1", policy: bans(banned...)})
		r.allows(api.Operation{Kind: api.OpAbort})
		r.runs("web:1", "web:1")
		r.outcome(state.RolledBack)
		r.until("only a denied version is reported", func(v *state.View) bool {
			return (v.Stacks.Ref("shop").Value.Banned != nil) == slices.Contains(banned, "web:1")
		})
	}
}

func TestDenialHoldsNoAutomaticRollback(t *testing.T) {
	t.Parallel()
	for _, settings := range []string{"", " replicas=2", " replicas=2 canary=1,promote"} {
		r := startShop(t, bans(), "  web web:1 monitor=1ms"+settings, setup{})
		before := strings.Fields(r.tasks("shop"))
		r.merge("fleet", revision{id: "c1", stacks: "shop\n  web bad:2 monitor=1ms" + settings})
		r.until("the new task is told to run", func(v *state.View) bool {
			for _, task := range v.TasksOf("shop/web") {
				if task.Value.Revision.Commit == scenario.Commit("c1") && task.Value.Desired == state.DesiredRun {
					return true
				}
			}
			r.obey(v)
			return false
		})
		r.merge("rules", revision{id: "p1", policy: bans("web:1", "bad:2")})
		r.outcome(state.RolledBack)
		r.runs(before...)
	}
}

// The verdict of the applied release does not depend on Git's tip, which may be another release.
func TestDeniedCanaryStaysBehindALaterCommit(t *testing.T) {
	t.Parallel()
	const web = "shop\n  web web:%d replicas=2 monitor=1ms canary=1,promote"
	r := startShop(t, bans("web:3"), "  web web:1 replicas=2 monitor=1ms canary=1,promote", setup{})
	r.merge("fleet", revision{id: "c1", stacks: fmt.Sprintf(web, 2)})
	r.runs("web:1", "web:2")
	r.merge("fleet", revision{id: "c2", stacks: fmt.Sprintf(web, 3)})
	r.merge("rules", revision{id: "p1", policy: bans("web:2", "web:3")})
	r.allows(api.Operation{Kind: api.OpPromote, Full: true})
	r.outcome(state.Stalled)
	for id, task := range r.View().Tasks.Below("shop/") {
		if task.Value.Revision.Commit == scenario.Commit("c0") { // its slot must not get the denied version
			r.loseTask(id)
		}
	}
	r.runs("web:1", "web:2")
	r.merge("rules", revision{id: "p2", policy: bans("web:3")})
	r.runs("web:2", "web:2")
}

func TestRolledBackChangeThatIsNowDeniedStaysOut(t *testing.T) {
	t.Parallel()
	far := &registries{images: map[string]string{"web:1": "sha256:a", "bad:2": "sha256:b"}}
	r := startShop(t, bans(), "  web web:1 monitor=1ms", setup{far: far})
	r.merge("fleet", revision{id: "c1", stacks: "shop\n  web bad:2 monitor=1ms"})
	r.outcome(state.RolledBack)
	r.merge("rules", revision{id: "p1", policy: bans("bad:2")})
	r.merge("fleet", revision{id: "c2", stacks: "shop\n  web bad:2 monitor=2ms"})
	r.denies(api.Operation{Kind: api.OpRefresh}, "custom/banned")
	r.denies(api.Operation{Kind: api.OpRetry}, "custom/banned")

	// What runs is allowed.
	gen := r.View().Services.Ref("shop/web").Value.Gen
	r.allows(api.Operation{Kind: api.OpRestart})
	r.until("the task is replaced", func(v *state.View) bool {
		r.obey(v)
		svc := v.Services.Ref("shop/web").Value
		return svc.Gen > gen && svc.Step == state.StepDone
	})
	r.runs("web:1")
}

// movingTag is a registry in which app:stable has a user. The result moves the tag.
func movingTag() (far *registries, move func(image string)) {
	far = &registries{images: map[string]string{}}
	move = func(image string) {
		digest, _, _ := strings.Cut(image, " ")
		far.set("app:stable", image)
		far.set("app:stable@"+digest, image)
	}
	move("sha256:a 1000")
	return far, move
}

var onlyUsers = fstest.MapFS{"r.rego": noRoot}

func TestNewServiceGetsTheJudgedDigestOfItsTag(t *testing.T) {
	t.Parallel()
	const web = "  web app:stable monitor=1ms\n"
	far, move := movingTag()
	r := startShop(t, onlyUsers, web, setup{far: far, images: map[string]string{"app:stable@sha256:a": "1000"}})
	move("sha256:root")
	r.merge("fleet", revision{id: "c1", stacks: "shop\n" + web + "  worker app:stable monitor=1ms\n  seed app:stable job"})
	r.runsDigest("worker", "sha256:a")
	r.runsDigest("seed", "sha256:a")
}

func TestPullAlwaysStartsTheJudgedDigest(t *testing.T) {
	t.Parallel()
	const web = "shop\n  web app:stable monitor=1ms pull=always command=%s"
	far, move := movingTag()
	r := startShop(t, onlyUsers, "  web app:stable monitor=1ms pull=always command=one", setup{far: far})
	for i, step := range []struct{ image, command string }{{"sha256:b 1000", "two"}, {"sha256:c 1000", "one"}} {
		move(step.image)
		r.merge("fleet", revision{id: fmt.Sprint("c", i+1), stacks: fmt.Sprintf(web, step.command)})
		r.runsDigest("web", strings.Fields(step.image)[0])
		r.outcome(state.Deployed)
	}
	move("sha256:root")
	r.merge("fleet", revision{id: "c3", stacks: fmt.Sprintf(web, "two")})
	r.status("shop", status.Blocked, "the image is root's")
}

func TestPlanOfUnchangedStackIgnoresAMovedTag(t *testing.T) {
	t.Parallel()
	far, move := movingTag()
	r := startShop(t, onlyUsers, "  web app:stable monitor=1ms pull=always", setup{far: far})
	move("sha256:root")
	if p, err := r.planner.PlanRevision(t.Context(), "fleet", ""); err != nil || p.Denied() {
		t.Errorf("got %+v and %v", p.Findings, err)
	}
}

func TestWorseUserOfATagCounts(t *testing.T) {
	t.Parallel()
	far, move := movingTag()
	r := startShop(t, bans(), "  a app:stable monitor=1ms\n  b app:stable monitor=1ms", setup{far: far})
	r.allows(api.Operation{Kind: api.OpRefresh})
	r.outcome(state.Deployed)
	move("sha256:root")
	r.allows(api.Operation{Kind: api.OpRefresh, Service: "a"})
	r.outcome(state.Deployed)
	r.merge("rules", revision{id: "p1", policy: onlyUsers})
	r.status("shop", status.Blocked, "the image is root's")

	// A better image is the way out.
	move("sha256:b 1000")
	r.allows(api.Operation{Kind: api.OpRefresh})
	r.runsDigest("a", "sha256:b")
	r.status("shop", status.Synced, "")
}

func TestJudgedDigestNeedsNoRegistry(t *testing.T) {
	t.Parallel()
	far, _ := movingTag()
	r := startShop(t, onlyUsers, "  web app:stable monitor=1ms", setup{far: far})
	r.stop()
	down := &registries{}
	r.start(setup{sources: withPolicySource, far: down})
	r.merge("fleet", revision{id: "c1", stacks: "shop\n  web app:stable monitor=1ms\n  worker app:stable monitor=1ms"})
	r.runsDigest("worker", "sha256:a")
	r.allows(api.Operation{Kind: api.OpRestart})
	if asked := down.questions(); asked != "" {
		t.Errorf("looked up %s", asked)
	}
}

func TestRollbackJudgesTheDigestThatItRestores(t *testing.T) {
	t.Parallel()
	far, move := movingTag()
	move("sha256:root")
	r := startShop(t, bans(), "  web app:stable monitor=1ms", setup{far: far})
	for _, image := range []string{"sha256:root", "sha256:b 1000"} {
		move(image)
		r.allows(api.Operation{Kind: api.OpRefresh})
		r.outcome(state.Deployed)
	}
	r.merge("rules", revision{id: "p1", policy: onlyUsers})
	r.status("shop", status.Synced, "")
	r.denies(api.Operation{Kind: api.OpRollback}, "the image is root's")
}

func TestRestoreWaivesOnlyTheHoldsAboutItsData(t *testing.T) {
	t.Parallel()
	const stacks = "shop\n  db db:1 monitor=1ms volume=a port=8081:80\n  cache cache:1 monitor=1ms volume=b"
	r := startShop(t, bans(), "  db db:1 monitor=1ms port=8080:80\n  cache cache:1 monitor=1ms", setup{})
	to := *r.View().Stacks.Ref("shop").Value.Applied
	r.merge("fleet", revision{id: "c1", stacks: stacks})
	r.status("shop", status.Synced, "")
	r.merge("fleet", revision{id: "c2", stacks: stacks + "\nblog\n  web web:1 port=8080:80"})
	for restored, want := range map[string]string{
		"":         "[port.takeover data.starts-empty]",
		"db":       "[port.takeover data.starts-empty]",
		"db cache": "[port.takeover]",
	} {
		v := r.View()
		var ids []string
		for _, why := range r.deploy.FindHoldsDespiteRestore(v, &v.Stacks.Ref("shop").Value, to, strings.Fields(restored)) {
			ids = append(ids, why.ID)
		}
		if got := fmt.Sprint(ids); got != want {
			t.Errorf("with the data of %q: got %s, want %s", restored, got, want)
		}
	}
}

func TestDeniedCanaryAdvisesNoPromotion(t *testing.T) {
	t.Parallel()
	const web = "  web web:%d replicas=2 monitor=1ms canary=1,promote"
	r := startShop(t, bans(), fmt.Sprintf(web, 1), setup{})
	r.merge("fleet", revision{id: "c1", stacks: "shop\n" + fmt.Sprintf(web, 2)})
	step := func(v *state.View) string {
		r.obey(v)
		st, _ := status.OfStack(v, "shop")
		return st.Services[0].Canary.Message
	}
	r.until("the canary waits", func(v *state.View) bool { return strings.Contains(step(v), "gitopsctl promote") })
	r.merge("rules", revision{id: "p1", policy: bans("web:2")})
	r.status("shop", status.Blocked, "Banned")
	if got := step(r.View()); strings.Contains(got, "gitopsctl promote") || !strings.Contains(got, "gitopsctl abort") {
		t.Errorf("the step is %q", got)
	}
	res, err := r.Operate(t.Context(), api.Operation{Kind: api.OpPromote, ID: "promote", Stack: "shop"})
	if err != nil || !strings.Contains(res.Message, "custom/banned") {
		t.Errorf("promote: got %q and %v", res.Message, err)
	}
}

func TestExpiredExemptionDeniesTheAppliedRelease(t *testing.T) {
	t.Parallel()
	rules := bans("web:1", "web:2")
	rules["exemptions.yaml"] = textFile("exemptions: [{rule: custom/banned, stack: shop, reason: old, until: 2030-01-20}]")
	r := startShop(t, rules, "  web web:1 monitor=1ms", setup{})
	r.allows(api.Operation{Kind: api.OpSuspend}) // Git's tip is then another release
	r.merge("fleet", revision{id: "c1", stacks: "shop\n  web web:3 monitor=1ms"})
	r.at("2030-01-20T12:00:00Z")
	r.leads()
	if denial := r.View().Stacks.Ref("shop").Value.Denial; denial != nil {
		t.Fatalf("denied on the last day: %v", denial)
	}
	r.at("2030-01-21T12:00:00Z")
	r.until("the applied release is denied", func(v *state.View) bool {
		denial := v.Stacks.Ref("shop").Value.Denial
		return denial != nil && strings.Contains(denial.Message, "custom/banned")
	})
	r.runs("web:1")
}

func TestRunStartsTheJudgedDigest(t *testing.T) {
	t.Parallel()
	far, move := movingTag()
	r := startShop(t, onlyUsers, "  web app:stable monitor=1ms\n  tick app:stable job schedule=0_3_1_1_*", setup{far: far})
	move("sha256:root")
	for _, service := range []string{"web", "tick"} {
		if _, err := r.Operate(t.Context(), api.Operation{Kind: api.OpRun, ID: service, Stack: "shop", Service: service}); err != nil {
			t.Fatal(err)
		}
		task, _ := r.View().Tasks.Get(state.OneOffID("shop", service))
		if got := task.Value.Images[service]; got != "sha256:a" {
			t.Errorf("%s: got the digest %q, want sha256:a", service, got)
		}
	}
}
