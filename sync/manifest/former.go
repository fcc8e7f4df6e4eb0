package manifest

import (
	"maps"
	"slices"
	"strings"
)

// FormerMount is a mount as an earlier version of gitopsd rendered it from the same files. A deployed
// stack keeps it until its tasks are replaced anyway, so that an upgrade restarts nothing.
type FormerMount struct {
	Container string `json:"container"`
	Mount     Mount  `json:"mount"`
	// Env is a variable as NAME=VALUE. If it is set, the entry is about that variable instead of a mount.
	Env string `json:"env,omitempty"`
}

// WithFormerMounts returns a copy of the service with its mounts in their former rendering, and
// whether any of them applied. It does not modify s.
func (s *Service) WithFormerMounts(former []FormerMount) (Service, bool) {
	out, changed := *s, false
	out.Containers = slices.Clone(s.Containers)
	for i := range out.Containers {
		c := &out.Containers[i]
		byTarget := map[string]Mount{}
		for _, f := range former {
			if name, value, isVariable := strings.Cut(f.Env, "="); isVariable && f.Container == c.Name && c.Env != nil {
				c.Env, changed = maps.Clone(c.Env), true
				c.Env[name] = value
			} else if f.Container == c.Name {
				byTarget[f.Mount.Target] = f.Mount
			}
		}
		c.Mounts = slices.Clone(c.Mounts)
		for k := range c.Mounts {
			if m, ok := byTarget[c.Mounts[k].Target]; ok {
				c.Mounts[k], changed = m, true
			}
		}
	}
	return out, changed
}
