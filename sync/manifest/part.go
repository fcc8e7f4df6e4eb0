package manifest

import (
	"slices"
	"strings"
)

// Only returns a copy of the service with only some of its containers. Without names, it returns the service itself.
func (s *Service) Only(names []string) *Service {
	part := *s
	part.Containers = slices.DeleteFunc(slices.Clone(s.Containers), func(c Container) bool { return !slices.Contains(names, c.Name) })
	if len(part.Containers) == 0 {
		return s
	}
	return &part
}

// ReplacedContainers names the containers with a change that needs a new one. isConfined is false if something else
// needs a new task, or a container is added or removed.
func ReplacedContainers(old, next *Service) (names []string, isConfined bool) {
	_, changes := Compare(old, next)
	for _, change := range changes {
		isAffected := func(c Container) bool { return strings.HasPrefix(change.Path, "containers["+c.Name+"].") }
		switch at := slices.IndexFunc(next.Containers, isAffected); {
		case change.Effect != Replace:
		case at < 0:
			return nil, false
		case !slices.Contains(names, next.Containers[at].Name):
			names = append(names, next.Containers[at].Name)
		}
	}
	return names, true
}
