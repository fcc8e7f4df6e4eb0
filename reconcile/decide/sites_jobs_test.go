package decide_test

import (
	"strings"
	"testing"
	"time"
)

const newJob = "tools\n  migrate done:1 job net=site@site"

// The job may be the repair.
func TestKnownOutageHoldsNoJob(t *testing.T) {
	w, run := idleSite(t)
	w.setAnswer("502", "shop/web")
	w.checker.Demand("", w.time().Log)
	w.settleFor(2*time.Second, false)
	w.put() // a commit gets the time of the last entry
	run("commit c2", siteStacks(map[string]string{"new": newJob}))
	if w.settleFor(6*time.Second, false); w.failures() != "" {
		t.Errorf("got %q:\n%s", w.failures(), run("status", ""))
	}
}

func TestFailedRollbackNamesItsJob(t *testing.T) {
	for name, env := range map[string]string{"of the service": " env.ANSWER=500", "of the stack": ""} {
		t.Run(name, func(t *testing.T) {
			w, run := idleSite(t)
			run("commit c2", siteStacks(map[string]string{"new": "news\n  web on-80:1 route=80\n  migrate done:1 job"}))
			w.settleFor(time.Minute, false)
			next := "news\n  migrate done:2 job\n  web on-80:2 route=80 after=migrate:completed" + env
			run("commit c3", siteStacks(map[string]string{"new": next}))
			w.settleFor(time.Second, false)
			w.setAnswer("500", "news/web")
			w.settleFor(2*time.Minute, false)
			if status := run("status", ""); !strings.Contains(status, "rollback; changes made by migrate are not undone") {
				t.Errorf("the job is not named:\n%s", status)
			}
		})
	}
}
