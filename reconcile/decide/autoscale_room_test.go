package decide_test

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// newFullCluster runs three tasks of a service that wants six. Each node has room for one.
func newFullCluster(t *testing.T, words string) (r *world.Shop, stack func(image string) string) {
	stack = func(image string) string {
		return "shop\n web " + image + " autoscale=1..6 reserve=5GiB deadline=30s " + words
	}
	r = world.NewShop(t, stack("web:1"))
	r.Do("load shop/web 60 for=1m", "")
	expectImages(r, "web:1 web:1 web:1")
	r.ExpectText(r.Do("status", ""), "web 3/6")
	return r, stack
}

func expectImages(r *world.Shop, want string) {
	r.T.Helper()
	var got []string
	for _, t := range r.TasksOf("web") {
		got = append(got, r.Image(t.Spec))
	}
	if strings.Join(got, " ") != want {
		r.T.Fatalf("web runs %q, want %s\n%s%s", got, want, r.Do("status", ""), r.Do("tasks", ""))
	}
}

// leastServing lets a rollout run, and returns the lowest number of tasks that served meanwhile.
func leastServing(r *world.Shop) int {
	least := len(r.TasksOf("web"))
	for range 100 {
		r.Do("decide", "")
		serving := 0
		for _, t := range r.TasksOf("web") {
			if report, _ := r.View().Reports.Get(t.ID); report.Value.Ready() {
				serving++
			}
		}
		least = min(least, serving)
		r.Nodes()
		r.Now = r.Now.Add(time.Second)
	}
	return least
}

func TestUpdateReplacesTheTasksThatFit(t *testing.T) {
	for _, words := range []string{"", "parallelism=3 min-available=2", "parallelism=3 max-unavailable=1"} {
		t.Run(words, func(t *testing.T) {
			r, stack := newFullCluster(t, words)
			r.Do("commit c9", stack("web:2"))
			if least := leastServing(r); least != 2 {
				t.Errorf("%d tasks served at the least, want 2", least)
			}
			r.Expect("")
			expectImages(r, "web:2 web:2 web:2")
			r.ExpectText(r.Do("status", ""), catalog.TaskUnplaced)
		})
	}
}

func TestBrokenUpdateRollsBackInAFullCluster(t *testing.T) {
	r, stack := newFullCluster(t, "")
	r.Deploy(stack("crash:2"), "shop RolledBack")
	expectImages(r, "web:1 web:1 web:1")
	r.ExpectText(r.Do("status", ""), "exited with code 1")
}

func TestFullClusterKeepsOrderAndBudget(t *testing.T) {
	for words, outcome := range map[string]string{"order=start-first": "shop RolledBack", "min-available=3": "shop Stalled"} {
		t.Run(words, func(t *testing.T) {
			r, stack := newFullCluster(t, words)
			r.Do("commit c9", stack("web:2"))
			if least := leastServing(r); least != 3 {
				t.Errorf("only %d tasks served", least)
			}
			r.Expect(outcome)
			expectImages(r, "web:1 web:1 web:1")
		})
	}
}

func TestCanaryOutlastsALackOfRoom(t *testing.T) {
	const words = " autoscale=2..6 reserve=5GiB deadline=30s canary=1,promote"
	r := world.NewShop(t, "shop\n web web:1"+words)
	r.Deploy("shop\n web web:2"+words, "shop open")
	r.Do("load shop/web 60 for=1m", "")
	r.Expect("shop open")
	svc := r.View().Services.Ref("shop/web").Value
	if svc.Step == state.StepPaused || svc.Reason.ID != catalog.TaskUnplaced {
		t.Errorf("the canary is %s with the reason %q, want it to go on and to ask for room", svc.Step, svc.Reason)
	}
	r.Do("node n4 block=10.4.0.0/20", "")
	r.Expect("shop open")
	r.Do("promote shop/web", "")
	r.Expect("")
	expectImages(r, "web:2 web:2 web:2 web:2")
}

// The three slots that never had a task do not hold up the first drain. The slot that it empties holds up the second.
func TestDrainsOfAFullClusterKeepTheBudget(t *testing.T) {
	for _, budget := range []string{"max-unavailable=1", "min-available=2"} {
		for _, nodes := range []string{"n1 n2 n3", "n3 n2 n1"} {
			t.Run(budget+" "+nodes, func(t *testing.T) {
				r, _ := newFullCluster(t, budget)
				for node := range strings.FieldsSeq(nodes) {
					r.Do("available "+node+" drain", "")
					leastServing(r)
					expectImages(r, "web:1 web:1")
				}
			})
		}
	}
}
