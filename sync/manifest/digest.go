package manifest

import (
	"cmp"
	"slices"
)

// RefreshedDigest returns the digest that a refresh has chosen for new tasks of the container, or "".
func (c *Container) RefreshedDigest() string { return cmp.Or(c.NextDigest, c.Digest) }

// Reference returns the image that new tasks of the container get: Image, or TAG@DIGEST after a refresh.
func (c *Container) Reference() string {
	if digest := c.RefreshedDigest(); digest != "" {
		return c.Image + "@" + digest
	}
	return c.Image
}

// IsRefreshed reports whether a refresh has chosen the digest or the build of one of the service's containers.
func (s *Service) IsRefreshed() bool {
	for i := range s.Containers {
		if s.Containers[i].RefreshedDigest() != "" || s.Containers[i].IsRebuilt() {
			return true
		}
	}
	return false
}

// AsInGit returns the service without the digests that a refresh has chosen. It does not modify s.
func (s *Service) AsInGit() *Service {
	if !s.IsRefreshed() {
		return s
	}
	plain := *s
	plain.Containers = slices.Clone(s.Containers)
	for i := range plain.Containers {
		plain.Containers[i].Digest = ""
		plain.Containers[i].NextDigest = ""
		plain.Containers[i].SetRebuild("")
	}
	return &plain
}

// AsInGit returns the stack without the digests that a refresh has chosen. It does not modify s.
func (s *Stack) AsInGit() Stack {
	plain := *s
	isShared := true
	for i := range s.Services {
		if !s.Services[i].IsRefreshed() {
			continue
		}
		if isShared {
			plain.Services = slices.Clone(s.Services)
			isShared = false
		}
		plain.Services[i] = *s.Services[i].AsInGit()
	}
	return plain
}
