package manifest

import "slices"

// KeepsContainers reports whether Docker Compose would keep the containers of a service through a change: it needs no
// new tasks, or only for the content of mounted files.
func KeepsContainers(old, next *Service) bool {
	return EffectOf(withoutContent(old), withoutContent(next)) != Replace
}

func withoutContent(s *Service) *Service {
	plain := *s
	plain.Containers = slices.Clone(s.Containers)
	for i := range plain.Containers {
		c := &plain.Containers[i]
		c.Mounts = slices.Clone(c.Mounts)
		c.Nested = slices.Clone(c.Nested)
		for _, mounts := range [][]Mount{c.Mounts, c.Nested} {
			for k := range mounts {
				mounts[k].Digest = ""
			}
		}
	}
	return &plain
}
