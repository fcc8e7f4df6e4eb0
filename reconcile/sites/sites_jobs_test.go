package sites_test

import (
	"strings"
	"testing"
	"time"
)

const newJob = "tools\n  migrate done:1 job net=site@site"

// The job may be the repair.
func TestKnownOutageHoldsNoJob(t *testing.T) {
	w, run := idleSite(t)
	w.SetAnswer("502", "shop/web")
	w.Checker.Demand("", w.Time().Log)
	w.SettleFor(2*time.Second, false)
	w.Put() // a commit gets the time of the last entry
	run("commit c2", siteStacks(map[string]string{"new": newJob}))
	if w.SettleFor(6*time.Second, false); w.Failures() != "" {
		t.Errorf("got %q:\n%s", w.Failures(), run("status", ""))
	}
}

func TestFailedRollbackNamesItsJob(t *testing.T) {
	for name, env := range map[string]string{"of the service": " env.ANSWER=500", "of the stack": ""} {
		t.Run(name, func(t *testing.T) {
			w, run := idleSite(t)
			run("commit c2", siteStacks(map[string]string{"new": "news\n  web on-80:1 route=80\n  migrate done:1 job"}))
			w.SettleFor(time.Minute, false)
			next := "news\n  migrate done:2 job\n  web on-80:2 route=80 after=migrate:completed" + env
			run("commit c3", siteStacks(map[string]string{"new": next}))
			w.SettleFor(time.Second, false)
			w.SetAnswer("500", "news/web")
			w.SettleFor(2*time.Minute, false)
			if status := run("status", ""); !strings.Contains(status, "rollback; changes made by migrate are not undone") {
				t.Errorf("the job is not named:\n%s", status)
			}
		})
	}
}
