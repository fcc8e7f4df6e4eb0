package decide_test

import (
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// newFullCluster runs three tasks of a service that wants six. Each node has room for one.
func newFullCluster(t *testing.T, words string) (r *releaseWorld, stack func(image string) string) {
	stack = func(image string) string {
		return "shop\n web " + image + " autoscale=1..6 reserve=5GiB deadline=30s " + words
	}
	r = newReleaseWorld(t, stack("web:1"))
	r.do("load shop/web 60 for=1m", "")
	r.expectImages("web:1 web:1 web:1")
	r.expectText(r.do("status", ""), "web 3/6")
	return r, stack
}

func (r *releaseWorld) expectImages(want string) {
	r.t.Helper()
	var got []string
	for _, t := range r.tasksOf("web") {
		got = append(got, r.image(t.Spec))
	}
	if strings.Join(got, " ") != want {
		r.t.Fatalf("web runs %q, want %s\n%s%s", got, want, r.do("status", ""), r.do("tasks", ""))
	}
}

// leastServing lets a rollout run, and returns the lowest number of tasks that served meanwhile.
func (r *releaseWorld) leastServing() int {
	least := len(r.tasksOf("web"))
	for range 100 {
		r.do("decide", "")
		serving := 0
		for _, t := range r.tasksOf("web") {
			if report, _ := r.view().Reports.Get(t.ID); report.Value.Ready() {
				serving++
			}
		}
		least = min(least, serving)
		r.nodes()
		r.now = r.now.Add(time.Second)
	}
	return least
}

func TestUpdateReplacesTheTasksThatFit(t *testing.T) {
	for _, words := range []string{"", "parallelism=3 min-available=2", "parallelism=3 max-unavailable=1"} {
		t.Run(words, func(t *testing.T) {
			r, stack := newFullCluster(t, words)
			r.do("commit c9", stack("web:2"))
			if least := r.leastServing(); least != 2 {
				t.Errorf("%d tasks served at the least, want 2", least)
			}
			r.expect("")
			r.expectImages("web:2 web:2 web:2")
			r.expectText(r.do("status", ""), catalog.TaskUnplaced)
		})
	}
}

func TestBrokenUpdateRollsBackInAFullCluster(t *testing.T) {
	r, stack := newFullCluster(t, "")
	r.deploy(stack("crash:2"), "shop RolledBack")
	r.expectImages("web:1 web:1 web:1")
	r.expectText(r.do("status", ""), "exited with code 1")
}

func TestFullClusterKeepsOrderAndBudget(t *testing.T) {
	for words, outcome := range map[string]string{"order=start-first": "shop RolledBack", "min-available=3": "shop Stalled"} {
		t.Run(words, func(t *testing.T) {
			r, stack := newFullCluster(t, words)
			r.do("commit c9", stack("web:2"))
			if least := r.leastServing(); least != 3 {
				t.Errorf("only %d tasks served", least)
			}
			r.expect(outcome)
			r.expectImages("web:1 web:1 web:1")
		})
	}
}

func TestCanaryOutlastsALackOfRoom(t *testing.T) {
	const words = " autoscale=2..6 reserve=5GiB deadline=30s canary=1,promote"
	r := newReleaseWorld(t, "shop\n web web:1"+words)
	r.deploy("shop\n web web:2"+words, "shop open")
	r.do("load shop/web 60 for=1m", "")
	r.expect("shop open")
	svc := r.view().Services.Ref("shop/web").Value
	if svc.Step == state.StepPaused || svc.Reason.ID != catalog.TaskUnplaced {
		t.Errorf("the canary is %s with the reason %q, want it to go on and to ask for room", svc.Step, svc.Reason)
	}
	r.do("node n4 block=10.4.0.0/20", "")
	r.expect("shop open")
	r.do("promote shop/web", "")
	r.expect("")
	r.expectImages("web:2 web:2 web:2 web:2")
}

// The three slots that never had a task do not hold up the first drain. The slot that it empties holds up the second.
func TestDrainsOfAFullClusterKeepTheBudget(t *testing.T) {
	for _, budget := range []string{"max-unavailable=1", "min-available=2"} {
		for _, nodes := range []string{"n1 n2 n3", "n3 n2 n1"} {
			t.Run(budget+" "+nodes, func(t *testing.T) {
				r, _ := newFullCluster(t, budget)
				for node := range strings.FieldsSeq(nodes) {
					r.do("available "+node+" drain", "")
					r.leastServing()
					r.expectImages("web:1 web:1")
				}
			})
		}
	}
}
