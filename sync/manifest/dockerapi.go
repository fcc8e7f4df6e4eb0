package manifest

import (
	"path"
	"slices"
)

// MountDockerAPI is the socket of gitopsd's read-only Docker API. Source is the host path that the
// file names, which is not mounted. Log format 5.
const MountDockerAPI MountKind = "docker-api"

// IsDockerSocket reports whether the mount asks for docker.sock, be it the host's or gitopsd's.
func (m Mount) IsDockerSocket() bool {
	return (m.Kind == MountBind || m.Kind == MountDockerAPI) && path.Base(m.Source) == "docker.sock"
}

// UsesDockerAPI reports whether a container of the service mounts the read-only Docker API.
func (s *Service) UsesDockerAPI() bool {
	for i := range s.Containers {
		if slices.ContainsFunc(s.Containers[i].Mounts, func(m Mount) bool { return m.Kind == MountDockerAPI }) {
			return true
		}
	}
	return false
}

// UsesDockerAPI reports whether any service of the bundle mounts the read-only Docker API.
func (b *Bundle) UsesDockerAPI() bool {
	for i := range b.Stacks {
		for j := range b.Stacks[i].Services {
			if b.Stacks[i].Services[j].UsesDockerAPI() {
				return true
			}
		}
	}
	return false
}
