package compose

import "testing"

func TestPollSitesIsIndependentOfOtherRolloutKeys(t *testing.T) {
	const text = `
x-gitops: {rollout: {pollSites: false, deadline: 1h}}
services:
  plain: {image: app}
  slow: {image: app, x-gitops: {rollout: {deadline: 2h}}}
  polled: {image: app, x-gitops: {rollout: {pollSites: true}}}
  job: {image: app, deploy: {mode: replicated-job}}
`
	stack := load(t, Options{Root: writeTree(t, map[string]string{"s/compose.yaml": text})}).Stacks[0]
	for name, want := range map[string]bool{"plain": true, "slow": true, "polled": false, "job": false} {
		if got := stack.Service(name).SkipsPolling; got != want {
			t.Errorf("%s: SkipsPolling is %t", name, got)
		}
	}
	if stack.Service("polled").RolloutDeadline == 0 {
		t.Error("pollSites has replaced the stack's rollout")
	}
}
