package compose

import (
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

var migrationWords = regexp.MustCompile(`(?i)(^|[^a-z])(migrat(e|ions?|or)|alembic|flyway|liquibase|dbmate)([^a-z]|$)`)

// noteUnawaitedMigrations adds a notice for each one-time job that looks like a migration, while the stack's services
// start without it. That is a guess, so the job keeps its order and its retries.
func (c *converter) noteUnawaitedMigrations() {
	if !slices.ContainsFunc(c.Out.Services, func(s manifest.Service) bool { return !s.Job() }) {
		return
	}
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		if !s.Job() || s.Schedule != nil || c.isOrderedJob(s.Name) || !c.looksLikeMigration(s.Name) {
			continue
		}
		effect := "new versions start without it"
		if s.Restart.Condition != manifest.RestartNever {
			effect += ", and it is retried if it fails"
		}
		c.Report(manifest.Notice, "job-unawaited", s.Name, "deploy.mode",
			"the job %s looks like a migration, but nothing awaits it: %s; "+
				"add it to depends_on with condition: service_completed_successfully, or make it a preDeploy hook", s.Name, effect)
	}
}

// isOrderedJob reports whether a job is a hook, or is awaited through depends_on or a later wave.
func (c *converter) isOrderedJob(name string) bool {
	if h := c.Out.Hooks; h != nil && slices.Contains([]string{h.PreDeploy, h.PostDeploy, h.OnFailure}, name) {
		return true
	}
	awaitsIt := func(d manifest.Dependency) bool { return d.Service == name && d.Condition == manifest.Completed }
	return c.isAwaited(name) || slices.ContainsFunc(c.Out.Services, func(s manifest.Service) bool {
		return slices.ContainsFunc(s.DependsOn, awaitsIt)
	})
}

func (c *converter) looksLikeMigration(name string) bool {
	in := c.project.Services[name]
	words := slices.Concat([]string{name, in.Image}, in.Entrypoint, in.Command)
	return migrationWords.MatchString(strings.Join(words, " "))
}
