package compose

import (
	"path"
	"regexp"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/sys/signal"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const hookKeys = "[].command [].user [].privileged [].working_dir [].environment [].environment.*"

// selfTestingImage matches the images whose program has a test that nodes run before a reload.
var selfTestingImage = regexp.MustCompile(`(^|/)(nginx|nginx-unprivileged|caddy)([:@][^/]*)?$`)

// lifecycle converts post_start, pre_stop and x-gitops reload.
func (c *converter) lifecycle(in types.ServiceConfig, x *extension.Service, k *manifest.Container) {
	k.PostStart = c.lifecycleHooks(in, "post_start", in.PostStart)
	k.PreStop = c.lifecycleHooks(in, "pre_stop", in.PreStop)
	c.recordOrigin(in.Name+".postStart", "services", in.Name, "post_start")
	c.recordOrigin(in.Name+".preStop", "services", in.Name, "pre_stop")
	k.ReloadSignal = x.Reload
	if _, err := signal.ParseSignal(x.Reload); x.Reload != "" && err != nil {
		c.Refuse(in.Name, extension.Key+".reload", "unknown signal %q; use a name such as SIGHUP", x.Reload)
	}
	k.ReloadCheck = x.ReloadCheck
	if x.Reload == "" && len(x.ReloadCheck) > 0 {
		c.Refuse(in.Name, extension.Key+".reloadCheck", "needs a signal; add `reload: SIGHUP`, or remove it")
	}
	isTested := len(x.ReloadCheck) > 0 || in.HealthCheck != nil || selfTestingImage.MatchString(in.Image)
	if x.Reload != "" && !isTested {
		c.Notice(in.Name, extension.Key+".reload",
			"files that the program rejects would go unnoticed until its next start; test them with `reloadCheck: [COMMAND]`")
	}
}

// markInPlace converts x-gitops updateInPlace.
func (c *converter) markInPlace(service string, sources []string, mounts []manifest.Mount) {
	for _, source := range sources {
		isMounted := false
		for i := range mounts {
			if m := &mounts[i]; m.Kind == manifest.MountContent && !m.Seed && m.Source == path.Clean(source) {
				m.InPlace = true
				isMounted = true
			}
		}
		if !isMounted {
			c.Refuse(service, extension.Key+".updateInPlace",
				"no mount of committed files has the source %q; use a source from the service's volumes", source)
		}
	}
}

func (c *converter) lifecycleHooks(
	in types.ServiceConfig, key string, hooks []types.ServiceHook,
) []manifest.LifecycleHook {
	var out []manifest.LifecycleHook
	for _, h := range hooks {
		if len(h.Command) == 0 {
			c.Notice(in.Name, key, "%s: a hook without a command does nothing; add one", key)
			continue
		}
		if h.Privileged && !in.Privileged {
			c.Notice(in.Name, key, "%s: privileged is ignored, because a hook has the capabilities of its "+
				"container; list those that it needs under cap_add", key)
		}
		out = append(out, manifest.LifecycleHook{
			Command: h.Command, User: h.User, WorkingDir: h.WorkingDir, Env: c.resolveMapping(h.Environment),
		})
	}
	return out
}
