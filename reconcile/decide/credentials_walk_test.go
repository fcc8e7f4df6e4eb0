package decide_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// New leases arrive at random points of commits, rollouts and drains. In the end, each task that serves has the current
// credentials, and the job has run once. A start-first service has a task that serves throughout.
func TestRotationsAmongOtherChanges(t *testing.T) {
	policies := []string{
		"", "canary=1,promote", "action=pause", "stateful", "min-available=2", "partition=1", "parallelism=0",
		"order=start-first", "order=start-first canary=1,promote", "order=start-first action=pause",
		"order=start-first blue-green=promote,1m",
	}
	for seed := range 4 * len(policies) {
		policy := policies[seed%len(policies)]
		t.Run(fmt.Sprint(seed), func(t *testing.T) { walkWithLeases(t, rand.New(rand.NewPCG(uint64(seed), 0)), policy) })
	}
}

func walkWithLeases(t *testing.T, random *rand.Rand, policy string) {
	w := world.New(t)
	run := func(text string) {
		var d datadriven.TestData
		line, input, _ := strings.Cut(text, "\n")
		d.Cmd, d.CmdArgs, _ = datadriven.ParseLine(line)
		d.Input = input
		t.Logf("%s\n%s", text, w.Run(t, &d))
	}
	commits := 0
	commit := func(image string) string {
		commits++
		return fmt.Sprintf("commit c%d\nshop\n  import done:1 job secret=db\n"+
			"  web %s:%[1]d secret=db replicas=3 rollback-order=start-first %[3]s", commits, image, policy)
	}
	for _, text := range []string{
		"node n1", "node n2 block=10.2.0.0/20", "source fleet yes", "use-gates", "lease db", commit("web"), "settle",
	} {
		run(text)
	}
	serving := func() (tasks []state.Task) {
		for id, e := range w.View().TasksOf("shop/web") {
			if r, _ := w.View().Reports.Get(id); r.Value.Ready() && e.Value.Desired == state.DesiredRun {
				tasks = append(tasks, e.Value)
			}
		}
		return tasks
	}
	for range 12 {
		choices := []string{
			"lease db", "lease db", "lease db", commit("web"), commit("crash"), commit("sick"), "promote shop/web",
			"abort shop/web", "pause shop/web", "available n1 drain", "available n1 active",
		}
		run(choices[random.IntN(len(choices))])
		for range random.IntN(8) {
			run("decide")
			if random.IntN(3) > 0 {
				w.Nodes()
			}
			w.Now = w.Now.Add(time.Duration(random.IntN(4)) * time.Second)
			if strings.HasPrefix(policy, "order=start-first") && len(serving()) < 3 {
				run("tasks")
				t.Fatalf("%s: a slot does not serve", policy)
			}
		}
	}
	run("settle for=1h")
	run("tasks")
	run("status shop")
	svc, _ := w.View().Services.Get("shop/web")
	for _, task := range serving() {
		if task.Credentials < w.View().CredentialsAt(world.LeasedPath)[0].Version && svc.Value.Unrotated.ID == "" {
			t.Errorf("%s: %s has earlier credentials, and nothing reports it", policy, task.ID)
		}
	}
	if why := svc.Value.Unrotated; why.ID != "" && !strings.HasPrefix(policy, "min-available") {
		t.Errorf("%s: %s", policy, why.Message)
	}
	if job, _ := w.View().Services.Get("shop/import"); job.Value.Gen != 1 {
		t.Errorf("the job ran %d times", job.Value.Gen)
	}
}
