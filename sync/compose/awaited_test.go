package compose

import (
	"slices"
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

func TestUnawaitedMigrationGetsANoticeAndKeepsItsRetries(t *testing.T) {
	const text = `
x-gitops: {hooks: {preDeploy: migrate-hook}}
services:
  migrate: &job {image: app, deploy: {mode: replicated-job}}
  schema: {<<: *job, command: [rails, "db:migrate"]}
  started-migration: *job
  awaited-migration: *job
  migrate-hook: *job
  nightly-migration: {image: app, x-gitops: {schedule: "@daily"}}
  immigrate-report: *job
  migration-ui: {image: app}
  web:
    image: app
    depends_on:
      awaited-migration: {condition: service_completed_successfully}
      started-migration: {condition: service_started}
`
	onlyJobs := "services: {migrate: {image: app, deploy: {mode: replicated-job}}}"
	bundle := load(t, Options{Root: writeTree(t, map[string]string{"s/compose.yaml": text, "t/compose.yaml": onlyJobs})})
	var noted []string
	for _, p := range bundle.Problems {
		if p.Rule == "job-unawaited" && p.Severity == manifest.Notice {
			noted = append(noted, p.Stack+"/"+p.Service)
		}
	}
	if want := []string{"s/migrate", "s/schema", "s/started-migration"}; !slices.Equal(sorted(noted), want) {
		t.Fatalf("got notices for %v, want %v; all problems: %v", noted, want, bundle.Problems)
	}
	if got := bundle.Stacks[0].Service("migrate").Restart.Condition; got == manifest.RestartNever {
		t.Error("the guess has taken the job's retries")
	}
}
