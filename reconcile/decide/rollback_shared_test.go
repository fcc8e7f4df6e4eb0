package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// teamShop has a web service with a canary, and a worker. both and worker are further settings.
func teamShop(version int, both, worker string) string {
	return fmt.Sprintf("shop\n  web app:%d replicas=2 canary=1,promote %s\n  worker app:%[1]d %[2]s %s", version, both, worker)
}

// expectRunning compares the images of the stack's tasks that should run, as SERVICE=IMAGE without repetitions.
func (r *releaseWorld) expectRunning(want string) {
	r.t.Helper()
	var got []string
	for _, e := range r.view().Tasks.Below("shop/") {
		if t := e.Value; t.Desired == state.DesiredRun && !r.view().ServiceSpec(t.Spec).Job() {
			got = append(got, t.Service+"="+r.image(t.Spec))
		}
	}
	slices.Sort(got)
	if text := strings.Join(slices.Compact(got), " "); text != want {
		r.t.Fatalf("running: %s, want %s\n%s%s", text, want, r.do("status", ""), r.do("tasks", ""))
	}
}

func (r *releaseWorld) expectStillNew(want ...string) {
	r.t.Helper()
	if st, _ := status.OfStack(r.view(), "shop"); !slices.Equal(st.StillNew, want) {
		r.t.Errorf("still new: %v, want %v", st.StillNew, want)
	}
}

const crashing = "secret=key@bad"

func TestServicesOfOneImageGoBackTogether(t *testing.T) {
	shop := func(version int, worker string) string {
		return teamShop(version, "after=migrate:completed", worker) + fmt.Sprintf("\n  migrate done:%d job", version)
	}
	r := newReleaseWorld(t, shop(1, ""))
	r.deploy(shop(2, crashing), "shop RolledBack")
	r.expectRunning("web=app:1 worker=app:1")
	r.expectStillNew()
	if why := r.stack().Outcome.Reason; why.Cause.Service != "worker" || r.lastGen("migrate") != 2 {
		t.Errorf("the outcome has %+v, and the job has run %d times", why, r.lastGen("migrate"))
	}

	t.Log("both stay out of a commit that changes something else")
	plan := r.deploy(shop(2, crashing)+"\n  cache cache:1", "")
	r.expectText(plan, "leaves out the change of shop/web")
	r.expectRunning("cache=cache:1 web=app:1 worker=app:1")

	t.Log("a fix of the worker brings both")
	r.deploy(shop(2, ""), "shop open")
	r.promoteAll()
	r.expectRunning("web=app:2 worker=app:2")
}

func TestAbortReturnsToTheLastDeployedRelease(t *testing.T) {
	r := newReleaseWorld(t, teamShop(1, "", ""))
	r.deploy(teamShop(2, "", ""), "shop open")
	r.deploy(teamShop(3, "", ""), "shop open")
	r.do("abort shop/web", "")
	r.expect("shop RolledBack")
	r.expectRunning("web=app:1 worker=app:1")
	r.do("advance 1s", "")
	r.do("retry shop/web", "")
	r.expect("shop open")
	r.expectRunning("web=app:1 web=app:3 worker=app:3")
}

func TestFailedServiceSkipsTheReleaseThatWasSuperseded(t *testing.T) {
	r := newReleaseWorld(t, teamShop(1, "", ""))
	r.deploy(teamShop(2, "", ""), "shop open")
	r.deploy(teamShop(3, "", crashing), "shop RolledBack")
	r.expectRunning("web=app:1 worker=app:1")
}

func TestJointRollbackKeepsWhatAPartialOneHasKept(t *testing.T) {
	shop := func(version int, worker, other string) string {
		return fmt.Sprintf("shop\n  web app:%d\n  worker app:%[1]d %s\n  other %s", version, worker, other)
	}
	r := newReleaseWorld(t, shop(1, "", "other:1"))
	r.deploy(shop(2, "", "crash:2"), "shop RolledBack")
	r.deploy(shop(3, crashing, "other:1"), "shop RolledBack")
	r.expectRunning("other=other:1 web=app:2 worker=app:2")
}

func TestServiceGoesBackWithTheCurrentSecret(t *testing.T) {
	r := newReleaseWorld(t, teamShop(1, "", "secret=db@1"))
	r.deploy(teamShop(2, "", "secret=db@1"), "shop open")
	r.rotate("2", teamShop(2, "", "secret=db@2"), "shop open")
	before := r.lastGen("worker")
	r.do("abort shop/web", "")
	r.expect("shop RolledBack")
	r.expectRunning("web=app:1 worker=app:1")
	if r.oldValues() != "" || r.lastGen("worker") != before+1 {
		t.Errorf("the worker was started with the former secret: %s%s", r.oldValues(), r.do("tasks", ""))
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
			r := newReleaseWorld(t, shop(1, "replicas=2"))
			r.deploy(shop(2, "replicas=2 "+crashing), "shop RolledBack")
			r.expectStillNew("web")
		})
	}
}

func TestSharedImageAloneTakesNothingBack(t *testing.T) {
	t.Run("only settings change", func(t *testing.T) {
		r := newReleaseWorld(t, "shop\n  web app:1\n  worker app:1")
		r.deploy("shop\n  web app:1 env.A=1\n  worker app:1 "+crashing, "shop RolledBack")
		r.expectStillNew("web")
	})
	t.Run("the earlier images differ", func(t *testing.T) {
		r := newReleaseWorld(t, "shop\n  web app:1\n  worker app:0")
		r.deploy("shop\n  web app:2\n  worker app:2 "+crashing, "shop RolledBack")
		r.expectStillNew("web")
	})
	t.Run("two stacks", func(t *testing.T) {
		r := newReleaseWorld(t, "shop\n  web app:1\nwork\n  worker app:1")
		r.deploy("shop\n  web app:2\nwork\n  worker app:2 "+crashing, "work RolledBack")
		r.expectRunning("web=app:2")
	})
	t.Run("the failed one stalls on its data", func(t *testing.T) {
		r := newReleaseWorld(t, "shop\n  web app:1\n  worker app:1 volume=data")
		r.deploy("shop\n  web app:2\n  worker app:2 volume=data "+crashing, "shop Stalled")
		r.expectRunning("web=app:2 worker=app:2")
	})
}

func TestAbortedUpdateStaysOut(t *testing.T) {
	for name, settings := range map[string]string{"by default": "shop", "rollback: stack": "shop rollback=stack"} {
		t.Run(name, func(t *testing.T) {
			shop := func(version int, both, worker string) string {
				return strings.Replace(teamShop(version, both, worker), "shop", settings, 1)
			}
			r := newReleaseWorld(t, shop(1, "secret=db@1", ""))
			r.deploy(shop(2, "secret=db@1", ""), "shop open")
			r.do("abort shop/web", "")
			r.expect("shop RolledBack")
			r.put(state.Set("db", state.Secret{Name: "db", Ref: "2"}))
			for i, stack := range []string{
				shop(2, "secret=db@1 replicas=3", ""), shop(2, "secret=db@1 replicas=3", "replicas=4"), shop(2, "secret=db@2 replicas=3", ""),
			} {
				r.do("advance 1s", "")
				r.do(fmt.Sprint("commit d", i), stack)
				r.watchTraffic("app:1", 60)
				r.expectRunning("web=app:1 worker=app:1")
			}
			if len(r.tasksOf("web")) != 3 || len(r.tasksOf("worker")) != 3 || r.oldValues() != "" {
				t.Errorf("the version that serves lacks a count or a value: %s%s", r.oldValues(), r.do("tasks", ""))
			}
			r.deploy(shop(3, "secret=db@2", ""), "shop open")
			r.expectRunning("web=app:1 web=app:3 worker=app:3")
		})
	}
}

func TestPromotionNamesAFailedService(t *testing.T) {
	for name, c := range map[string]struct{ worker, want string }{
		"rolled back": {"rolls-back-alone", "worker was rolled back"},
		"paused":      {"action=pause", "worker has failed"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReleaseWorld(t, teamShop(1, "", c.worker))
			r.deploy(teamShop(2, "", c.worker+" "+crashing), "shop open")
			st, _ := status.OfStack(r.view(), "shop")
			cause, next := st.Services[0].Reason.Split()
			r.expectText(cause, c.want)
			r.expectText(next, "gitopsctl promote shop/web")
		})
	}
}

func TestPromotionNamesAServiceThatCrashesLater(t *testing.T) {
	r := newReleaseWorld(t, teamShop(1, "", ""))
	r.deploy(teamShop(2, "", ""), "shop open")
	r.do("report "+r.tasksOf("worker")[0].ID+" running failures=1", "")
	st, _ := status.OfStack(r.view(), "shop")
	cause, _ := st.Services[0].Reason.Split()
	r.expectText(cause, "worker has crashed")
}

// Only a request after a deployment shows whether it has left a page broken.
func TestFailingPageBlamesOnlyItsDeployment(t *testing.T) {
	r := newReleaseWorld(t, "shop\n  web app:1")
	r.deploy("shop\n  web app:2", "")
	report := func(deployment time.Time, isInherited bool) string {
		r.put(state.RouteRegressions.OnNode("n1").Set("shop/1", state.RouteFault{
			Service: "web", Path: "/order", Page: state.PageFailing, Deployment: deployment, IsInherited: isInherited,
		}))
		st, _ := status.OfStack(r.view(), "shop")
		return st.Down.Message
	}
	broke := r.stack().Outcome.Started
	r.expectText(report(broke, false), "gitopsctl rollback shop")
	r.deploy("shop\n  web app:3", "")
	if text := report(broke, false); text != "" || !answers.HasLapsedPage(r.view(), "shop") {
		t.Errorf("without a request, the page is neither broken nor repaired; status: %q", text)
	}
	text := report(r.stack().Outcome.Started, true)
	if r.expectText(text, "an earlier deployment"); strings.Contains(text, "rollback") {
		t.Errorf("a rollback would not repair the page: %s", text)
	}
}
