package compose

import (
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestAwaitedJobIsRetriedOnlyWithAPolicy(t *testing.T) {
	const text = `
services:
  plain: {image: app}
  job: {image: app, deploy: {mode: replicated-job}}
  retried: {image: app, restart: on-failure}
  limited: {image: app, deploy: {mode: replicated-job, restart_policy: {max_attempts: 2}}}
  batch: {image: app, deploy: {mode: replicated-job}}
  web:
    image: app
    depends_on: {plain: &done {condition: service_completed_successfully}, job: *done, retried: *done, limited: *done}
`
	stack := load(t, Options{Root: writeTree(t, map[string]string{"s/compose.yaml": text})}).Stacks[0]
	for name, wantsRetry := range map[string]bool{"plain": false, "job": false, "retried": true, "limited": true, "batch": true} {
		if got := stack.Service(name).Restart.Condition; (got != manifest.RestartNever) != wantsRetry {
			t.Errorf("%s: got the condition %s", name, got)
		}
	}
}
