package manifest

import (
	"maps"
	"slices"
)

// LifecycleHook is a post_start or pre_stop command. It runs in the container.
type LifecycleHook struct {
	Command    []string          `json:"command"`
	User       string            `json:"user,omitempty"` // empty = the container's
	WorkingDir string            `json:"workingDir,omitempty"`
	Env        map[string]string `json:"env,omitempty"`
}

// mapHooks returns a copy of the hooks with f applied to their arguments and variables.
func mapHooks(hooks []LifecycleHook, f func(string) string) []LifecycleHook {
	hooks = slices.Clone(hooks)
	for i := range hooks {
		h := &hooks[i]
		h.Command, h.Env = slices.Clone(h.Command), maps.Clone(h.Env)
		for k, arg := range h.Command {
			h.Command[k] = f(arg)
		}
		for _, name := range slices.Sorted(maps.Keys(h.Env)) {
			h.Env[name] = f(h.Env[name])
		}
	}
	return hooks
}

// HasPreStart reports whether the service has steps of pre_start.
func (s *Service) HasPreStart() bool {
	return slices.ContainsFunc(s.Containers, func(c Container) bool { return c.PreStart })
}

// ImageOwner returns the container whose image c runs: the main one for a step with the same image, and otherwise c.
func (s *Service) ImageOwner(c *Container) *Container {
	if c.PreStart && c.Image == s.Main().Image && c.Platform == s.Main().Platform {
		return s.Main()
	}
	return c
}

// ContainerRef names a container of the same stack.
type ContainerRef struct {
	Service   string `json:"service"`
	Container string `json:"container"`
	ReadOnly  bool   `json:"readOnly,omitzero"` // for volumes_from
}

// Joins returns the containers whose namespaces or anonymous volumes c uses.
func (c *Container) Joins() []ContainerRef {
	var out []ContainerRef
	for _, ref := range []ContainerRef{c.PIDFrom, c.IPCFrom} {
		if ref.Service != "" {
			out = append(out, ref)
		}
	}
	return append(out, c.VolumesFrom...)
}

// JoinedService returns the first other service whose namespaces or volumes this one uses, or "".
// Their tasks must share a node.
func (s *Service) JoinedService() string {
	for i := range s.Containers {
		for _, ref := range s.Containers[i].Joins() {
			if ref.Service != s.Name {
				return ref.Service
			}
		}
	}
	return ""
}

// CreateOrder returns the containers of a task, each after those that it joins.
func (s *Service) CreateOrder() []*Container {
	out := make([]*Container, 0, len(s.Containers))
	seen := make([]bool, len(s.Containers))
	var add func(i int)
	add = func(i int) {
		if i < 0 || seen[i] {
			return
		}
		seen[i] = true
		for _, ref := range s.Containers[i].Joins() {
			add(s.containerIndex(ref.Container))
		}
		out = append(out, &s.Containers[i])
	}
	for i := range s.Containers {
		add(i)
	}
	return out
}

func (s *Service) containerIndex(name string) int {
	return slices.IndexFunc(s.Containers, func(c Container) bool { return c.Name == name })
}

// preStopLimit is how long the pre_stop hooks of a task may take.
func (s *Service) preStopLimit() (limit Duration) {
	for i := range s.Containers {
		if len(s.Containers[i].PreStop) > 0 {
			limit += s.StopGrace
		}
	}
	return limit
}

// Reloads reports whether the files of a mount are updated in the running container.
func (c *Container) Reloads(m Mount) bool {
	return (c.ReloadSignal != "" || m.InPlace) && m.Kind == MountContent && !m.Seed && !m.Checkout
}

// reloadedPaths returns the fields whose change is applied by a reload.
func reloadedPaths(s *Service) map[string]bool {
	paths := map[string]bool{}
	for i := range s.Containers {
		c := &s.Containers[i]
		for _, m := range c.Mounts {
			isInit := c.InitContainer && !c.PreStart // a step only inherits such a mount
			if runsOnce := s.Job() || isInit; c.Reloads(m) && !runsOnce {
				paths["containers["+c.Name+"].mounts["+m.Target+"].digest"] = true
			}
		}
	}
	return paths
}
