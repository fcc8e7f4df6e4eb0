package extension

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Hooks names the jobs that run around a release.
type Hooks struct {
	PreDeploy  string `yaml:"preDeploy" doc:"Job that must complete before other services change."`
	PostDeploy string `yaml:"postDeploy" doc:"Job that runs after all services are up. The revision is deployed when it completes."`
	OnFailure  string `yaml:"onFailure" doc:"Job that runs when the revision fails."`
}

// defaultHookDeadline applies to hooks without a deadline, because other services wait for them.
const defaultHookDeadline = manifest.Duration(10 * time.Minute)

// completeHooks gives hook services their default deadline, restart policy and release.
func (c *Converter) completeHooks(former []manifest.FormerMount) {
	h := c.Out.Hooks
	if h == nil {
		return
	}
	for _, name := range []string{h.PreDeploy, h.PostDeploy, h.OnFailure} {
		s := c.Out.Service(name)
		if s == nil || !s.Job() && !c.awaited[name] {
			continue
		}
		s.JobLimit.Deadline = cmp.Or(s.JobLimit.Deadline, defaultHookDeadline)
		if info, _ := c.LookupService(name); !info.HasRestartPolicy {
			s.Restart.Condition = manifest.RestartNever // other services wait for it
		}
	}
	// The release is computed from the former mounts, so that an upgrade does not run the hooks again.
	marked := *c.Out
	marked.Services = slices.Clone(c.Out.Services)
	for i := range marked.Services {
		marked.Services[i], _ = c.Out.Services[i].WithFormerMounts(former)
		marked.Services[i] = marked.Services[i].WithoutLogSinks(manifest.Logging{})
	}
	marked.MarkHooks()
	for i := range marked.Services {
		c.Out.Services[i].Release = marked.Services[i].Release
	}
}
