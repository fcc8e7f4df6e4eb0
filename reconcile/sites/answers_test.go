package sites_test

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
)

func TestExitDoesNotCompleteADeploymentThatWaitsForAPort(t *testing.T) {
	w, run := world.ThreeNodes(t)
	run("commit c1", "git\n  gitea on-22-ex3000:1 port=3000:3000")
	w.SettleFor(20*time.Second, false)
	run("report git/gitea.1.1 waiting exited", "")
	run("decide", "")
	run("decide", "")
	if o := w.View().Stacks.Ref("git").Value.Outcome; o.Kind != "" {
		t.Errorf("while its only task restarts, the stack is %s", o.Kind)
	}
}
