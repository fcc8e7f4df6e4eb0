package data

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file recognizes the proxies whose files, such as logs and certificates, need not roll back with their image.

// IsPlainProxy reports whether a service is Traefik, Caddy or plain nginx, and is configured by Git or by labels.
func IsPlainProxy(spec *manifest.Service) bool {
	if len(spec.Containers) != 1 {
		return false
	}
	c := spec.Main()
	args := *cmp.Or(c.Command, new([]string))
	repository := RepositoryOf(spec)
	switch name := path.Base(repository); {
	case name == "traefik":
		hasProvider := slices.ContainsFunc(slices.Concat(args, state.Keys(c.Env)), isLabelProvider)
		return hasProvider || readsLabels(c) || mountsFromGit(c, "")
	case name == "caddy" || strings.HasPrefix(name, "caddy-"): // with plugins
		isConfigured := readsLabels(c) || mountsFromGit(c, "caddy") || slices.Contains(args, "reverse-proxy")
		return isConfigured && !slices.Contains(args, "--resume") // that prefers what its API has stored
	case name == "nginx" || name == "nginx-unprivileged":
		return mountsFromGit(c, "/etc/nginx")
	}
	return false
}

// isLabelProvider reports whether a flag or a variable makes Traefik read labels.
func isLabelProvider(setting string) bool {
	setting = strings.ReplaceAll(strings.ToLower(setting), "_", ".")
	return strings.Contains(setting, "providers.docker") || strings.Contains(setting, "providers.swarm")
}

func readsLabels(c *manifest.Container) bool {
	return slices.ContainsFunc(c.Mounts, manifest.Mount.IsDockerSocket)
}

// mountsFromGit reports whether a container has files of the repository at a path that contains some text.
func mountsFromGit(c *manifest.Container, text string) bool {
	return slices.ContainsFunc(c.Mounts, func(m manifest.Mount) bool {
		return m.Kind == manifest.MountContent && !m.Seed && strings.Contains(strings.ToLower(m.Target), text)
	})
}
