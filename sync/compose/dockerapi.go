package compose

import (
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// maxExposed limits the entries of `expose` that the Docker API reports for a container.
	maxExposed = 64

	unreadLabelsRule = "labels-unread"
	// proxyLabelsRule marks the notices that a proxy in any stack resolves. It never leaves this package.
	proxyLabelsRule = unreadLabelsRule + "/proxy"

	noProxyHint    = "no service of this source mounts /var/run/docker.sock; add the proxy to this source"
	useImageUpdate = "use imageUpdates in gitops.yaml, or `gitopsctl refresh`"
	useWebUI       = "use gitopsd's web UI or gitopsctl"
	useSchedule    = "use x-gitops: schedule"
)

// dockerWriters maps the images of tools that must write to the Docker API to gitopsd's equivalent.
var dockerWriters = []struct{ image, instead string }{
	{"watchtower", useImageUpdate},
	{"shepherd", useImageUpdate},
	{"ouroboros", useImageUpdate},
	{"portainer", useWebUI},
	{"dockge", useWebUI},
	{"swarmpit", useWebUI},
	{"autoheal", "gitopsd restarts unhealthy tasks by itself"},
	{"ofelia", useSchedule},
	{"swarm-cronjob", useSchedule},
	{"docker-volume-backup", "use x-gitops: backup"},
	{"docker-gc", "gitopsd removes unused images by itself"},
}

// useDockerAPI turns binds of docker.sock into mounts of the read-only API, and records `expose` for it.
func (c *converter) useDockerAPI(in types.ServiceConfig, mounts []manifest.Mount) {
	if _, ok := in.Environment["VIRTUAL_HOST"]; ok {
		c.say(manifest.Notice, unreadLabelsRule, in.Name, "environment", "nginx-proxy cannot read VIRTUAL_HOST, "+
			"because the Docker API hides the environment; use x-gitops: routes, or a proxy that reads labels")
	}
	if len(in.Expose) > 0 {
		if c.out.Exposed == nil {
			c.out.Exposed = map[string][]string{}
		}
		c.out.Exposed[in.Name] = in.Expose[:min(len(in.Expose), maxExposed)]
	}
	for i, m := range mounts {
		if !m.IsDockerSocket() {
			continue
		}
		mounts[i].Kind = manifest.MountDockerAPI
		pos := c.out.Origin(in.Name + ".mounts[" + m.Target + "]")
		for _, tool := range dockerWriters {
			if strings.HasPrefix(path.Base(in.Image), tool.image) || path.Base(path.Dir(in.Image)) == tool.image {
				c.add(manifest.Notice, "docker-api-read-only", pos, in.Name,
					"%s must write to the Docker API, which is read-only here; %s", tool.image, tool.instead)
			}
		}
	}
}

// dropProxyNotices removes the notices about unread proxy labels if a service can read them.
func dropProxyNotices(b *manifest.Bundle, problems []manifest.Problem) []manifest.Problem {
	isProxyNotice := func(p manifest.Problem) bool { return p.Rule == proxyLabelsRule }
	if slices.ContainsFunc(problems, isProxyNotice) && b.UsesDockerAPI() {
		return slices.DeleteFunc(problems, isProxyNotice)
	}
	return withPublicRules(problems)
}

// withPublicRules returns a copy of the problems with proxyLabelsRule replaced.
func withPublicRules(problems []manifest.Problem) []manifest.Problem {
	problems = slices.Clone(problems)
	for i := range problems {
		if problems[i].Rule == proxyLabelsRule {
			problems[i].Rule = unreadLabelsRule
		}
	}
	return problems
}
