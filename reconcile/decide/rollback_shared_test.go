package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// teamShop has a web service with a canary, and a worker. both and worker are further settings.
func teamShop(version int, both, worker string) string {
	return fmt.Sprintf("shop\n  web app:%d replicas=2 canary=1,promote %s\n  worker app:%[1]d %[2]s %s", version, both, worker)
}

// expectRunning compares the images of the stack's tasks that should run, as SERVICE=IMAGE without repetitions.
func expectRunning(r *world.Shop, want string) {
	r.T.Helper()
	var got []string
	for _, e := range r.View().Tasks.Below("shop/") {
		if t := e.Value; t.Desired == state.DesiredRun && !r.View().ServiceSpec(t.Spec).Job() {
			got = append(got, t.Service+"="+r.Image(t.Spec))
		}
	}
	slices.Sort(got)
	if text := strings.Join(slices.Compact(got), " "); text != want {
		r.T.Fatalf("running: %s, want %s\n%s%s", text, want, r.Do("status", ""), r.Do("tasks", ""))
	}
}

func expectStillNew(r *world.Shop, want ...string) {
	r.T.Helper()
	if st, _ := status.OfStack(r.View(), "shop"); !slices.Equal(st.StillNew, want) {
		r.T.Errorf("still new: %v, want %v", st.StillNew, want)
	}
}

const crashing = "secret=key@bad"

func TestServicesOfOneImageGoBackTogether(t *testing.T) {
	shop := func(version int, worker string) string {
		return teamShop(version, "after=migrate:completed", worker) + fmt.Sprintf("\n  migrate done:%d job", version)
	}
	r := world.NewShop(t, shop(1, ""))
	r.Deploy(shop(2, crashing), "shop RolledBack")
	expectRunning(r, "web=app:1 worker=app:1")
	expectStillNew(r)
	if why := r.Stack().Outcome.Reason; why.Cause.Service != "worker" || r.LastGen("migrate") != 2 {
		t.Errorf("the outcome has %+v, and the job has run %d times", why, r.LastGen("migrate"))
	}

	t.Log("both stay out of a commit that changes something else")
	plan := r.Deploy(shop(2, crashing)+"\n  cache cache:1", "")
	r.ExpectText(plan, "leaves out the change of shop/web")
	expectRunning(r, "cache=cache:1 web=app:1 worker=app:1")

	t.Log("a fix of the worker brings both")
	r.Deploy(shop(2, ""), "shop open")
	promoteAll(r)
	expectRunning(r, "web=app:2 worker=app:2")
}

func TestAbortReturnsToTheLastDeployedRelease(t *testing.T) {
	r := world.NewShop(t, teamShop(1, "", ""))
	r.Deploy(teamShop(2, "", ""), "shop open")
	r.Deploy(teamShop(3, "", ""), "shop open")
	r.Do("abort shop/web", "")
	r.Expect("shop RolledBack")
	expectRunning(r, "web=app:1 worker=app:1")
	r.Do("advance 1s", "")
	r.Do("retry shop/web", "")
	r.Expect("shop open")
	expectRunning(r, "web=app:1 web=app:3 worker=app:3")
}

func TestFailedServiceSkipsTheReleaseThatWasSuperseded(t *testing.T) {
	r := world.NewShop(t, teamShop(1, "", ""))
	r.Deploy(teamShop(2, "", ""), "shop open")
	r.Deploy(teamShop(3, "", crashing), "shop RolledBack")
	expectRunning(r, "web=app:1 worker=app:1")
}

func TestJointRollbackKeepsWhatAPartialOneHasKept(t *testing.T) {
	shop := func(version int, worker, other string) string {
		return fmt.Sprintf("shop\n  web app:%d\n  worker app:%[1]d %s\n  other %s", version, worker, other)
	}
	r := world.NewShop(t, shop(1, "", "other:1"))
	r.Deploy(shop(2, "", "crash:2"), "shop RolledBack")
	r.Deploy(shop(3, crashing, "other:1"), "shop RolledBack")
	expectRunning(r, "other=other:1 web=app:2 worker=app:2")
}

func TestServiceGoesBackWithTheCurrentSecret(t *testing.T) {
	r := world.NewShop(t, teamShop(1, "", "secret=db@1"))
	r.Deploy(teamShop(2, "", "secret=db@1"), "shop open")
	rotate(r, "2", teamShop(2, "", "secret=db@2"), "shop open")
	before := r.LastGen("worker")
	r.Do("abort shop/web", "")
	r.Expect("shop RolledBack")
	expectRunning(r, "web=app:1 worker=app:1")
	if oldValues(r) != "" || r.LastGen("worker") != before+1 {
		t.Errorf("the worker was started with the former secret: %s%s", oldValues(r), r.Do("tasks", ""))
	}
}

func TestServicesThatDoNotGoAlong(t *testing.T) {
	for name, c := range map[string]struct{ web, worker, others string }{
		"it has run on its data":       {web: "app:%d volume=data"},
		"it has run on its database":   {web: "app:%d after=db", others: "\n  db postgres:15 volume=data"},
		"it declares a failure action": {web: "app:%d action=rollback"},
		"the failed one does":          {web: "app:%d", worker: "action=rollback"},
		"it rolls back alone":          {web: "app:%d rolls-back-alone"},
		"the failed one rolls alone":   {web: "app:%d", worker: "rolls-back-alone"},
		"it has another image":         {web: "web:%d"},
	} {
		t.Run(name, func(t *testing.T) {
			shop := func(version int, worker string) string {
				return fmt.Sprintf("shop\n  web "+c.web+"\n  worker app:%[1]d %s %s%s", version, c.worker, worker, c.others)
			}
			r := world.NewShop(t, shop(1, "replicas=2"))
			r.Deploy(shop(2, "replicas=2 "+crashing), "shop RolledBack")
			expectStillNew(r, "web")
		})
	}
}

func TestSharedImageAloneTakesNothingBack(t *testing.T) {
	t.Run("only settings change", func(t *testing.T) {
		r := world.NewShop(t, "shop\n  web app:1\n  worker app:1")
		r.Deploy("shop\n  web app:1 env.A=1\n  worker app:1 "+crashing, "shop RolledBack")
		expectStillNew(r, "web")
	})
	t.Run("the earlier images differ", func(t *testing.T) {
		r := world.NewShop(t, "shop\n  web app:1\n  worker app:0")
		r.Deploy("shop\n  web app:2\n  worker app:2 "+crashing, "shop RolledBack")
		expectStillNew(r, "web")
	})
	t.Run("two stacks", func(t *testing.T) {
		r := world.NewShop(t, "shop\n  web app:1\nwork\n  worker app:1")
		r.Deploy("shop\n  web app:2\nwork\n  worker app:2 "+crashing, "work RolledBack")
		expectRunning(r, "web=app:2")
	})
	t.Run("the failed one stalls on its data", func(t *testing.T) {
		r := world.NewShop(t, "shop\n  web app:1\n  worker app:1 volume=data")
		r.Deploy("shop\n  web app:2\n  worker app:2 volume=data "+crashing, "shop Stalled")
		expectRunning(r, "web=app:2 worker=app:2")
	})
}

func TestAbortedUpdateStaysOut(t *testing.T) {
	for name, settings := range map[string]string{"by default": "shop", "rollback: stack": "shop rollback=stack"} {
		t.Run(name, func(t *testing.T) {
			shop := func(version int, both, worker string) string {
				return strings.Replace(teamShop(version, both, worker), "shop", settings, 1)
			}
			r := world.NewShop(t, shop(1, "secret=db@1", ""))
			r.Deploy(shop(2, "secret=db@1", ""), "shop open")
			r.Do("abort shop/web", "")
			r.Expect("shop RolledBack")
			r.Put(state.Set("db", state.Secret{Name: "db", Ref: "2"}))
			for i, stack := range []string{
				shop(2, "secret=db@1 replicas=3", ""), shop(2, "secret=db@1 replicas=3", "replicas=4"), shop(2, "secret=db@2 replicas=3", ""),
			} {
				r.Do("advance 1s", "")
				r.Do(fmt.Sprint("commit d", i), stack)
				watchTraffic(r, "app:1", 60)
				expectRunning(r, "web=app:1 worker=app:1")
			}
			if len(r.TasksOf("web")) != 3 || len(r.TasksOf("worker")) != 3 || oldValues(r) != "" {
				t.Errorf("the version that serves lacks a count or a value: %s%s", oldValues(r), r.Do("tasks", ""))
			}
			r.Deploy(shop(3, "secret=db@2", ""), "shop open")
			expectRunning(r, "web=app:1 web=app:3 worker=app:3")
		})
	}
}

func TestPromotionNamesAFailedService(t *testing.T) {
	for name, c := range map[string]struct{ worker, want string }{
		"rolled back": {"rolls-back-alone", "worker was rolled back"},
		"paused":      {"action=pause", "worker has failed"},
	} {
		t.Run(name, func(t *testing.T) {
			r := world.NewShop(t, teamShop(1, "", c.worker))
			r.Deploy(teamShop(2, "", c.worker+" "+crashing), "shop open")
			st, _ := status.OfStack(r.View(), "shop")
			cause, next := st.Services[0].Reason.Split()
			r.ExpectText(cause, c.want)
			r.ExpectText(next, "gitopsctl promote shop/web")
		})
	}
}

func TestPromotionNamesAServiceThatCrashesLater(t *testing.T) {
	r := world.NewShop(t, teamShop(1, "", ""))
	r.Deploy(teamShop(2, "", ""), "shop open")
	r.Do("report "+r.TasksOf("worker")[0].ID+" running failures=1", "")
	st, _ := status.OfStack(r.View(), "shop")
	cause, _ := st.Services[0].Reason.Split()
	r.ExpectText(cause, "worker has crashed")
}

// Only a request after a deployment shows whether it has left a page broken.
func TestFailingPageBlamesOnlyItsDeployment(t *testing.T) {
	r := world.NewShop(t, "shop\n  web app:1")
	r.Deploy("shop\n  web app:2", "")
	report := func(deployment time.Time, isInherited bool) string {
		r.Put(state.RouteRegressions.OnNode("n1").Set("shop/1", state.RouteFault{
			Service: "web", Path: "/order", Page: state.PageFailing, Deployment: deployment, IsInherited: isInherited,
		}))
		st, _ := status.OfStack(r.View(), "shop")
		return st.Down.Message
	}
	broke := r.Stack().Outcome.Started
	r.ExpectText(report(broke, false), "gitopsctl rollback shop")
	r.Deploy("shop\n  web app:3", "")
	if text := report(broke, false); text != "" || !answers.HasLapsedPage(r.View(), "shop") {
		t.Errorf("without a request, the page is neither broken nor repaired; status: %q", text)
	}
	text := report(r.Stack().Outcome.Started, true)
	if r.ExpectText(text, "an earlier deployment"); strings.Contains(text, "rollback") {
		t.Errorf("a rollback would not repair the page: %s", text)
	}
}
