package manifest

import (
	"maps"
	"slices"
	"strings"
)

func (v *validator) checkContainer(s *Service, c *Container) {
	if c.Image == "" {
		v.report("image", s.Name, c.Name+".image", "container %s has no image", c.Name)
	}
	targets := map[string]bool{}
	for _, m := range c.Mounts {
		at := c.Name + ".mounts[" + m.Target + "]"
		if targets[m.Target] {
			v.report("mount-twice", s.Name, at, "two mounts have the target %s; remove one of them", m.Target)
		}
		targets[m.Target] = true
		if !strings.HasPrefix(m.Target, "/") || m.Target == "/" {
			v.report("mount-target", s.Name, at,
				"mount target %q must be an absolute path inside the container, other than /", m.Target)
		}
		if m.Kind == MountVolume && !v.volumes[m.Source] {
			v.report("volume-unknown", s.Name, at, "undefined volume %q; declare it under the top-level volumes",
				m.Source)
		}
	}
	for _, t := range c.Templates {
		if targets[t.Target] {
			v.report("mount-twice", s.Name, c.Name+".templates["+t.Target+"]", "a mount has the target %s too; remove one of them", t.Target)
		}
		targets[t.Target] = true
	}
	v.checkProcess(s, c)
	secrets := map[string]bool{}
	for _, u := range c.Secrets {
		at := c.Name + ".secrets[" + u.Target + "]"
		if !strings.HasPrefix(u.Target, "/") || strings.Contains(u.Target+"/", "/../") {
			v.report("mount-target", s.Name, at,
				"secret target %q must be a name or an absolute path without ..", u.Target)
		}
		if isTaken := targets[u.Target] && u.CopyInto != u.Target; secrets[u.Target] || isTaken {
			v.report("mount-twice", s.Name, at, "two mounts have the target %s; remove one of them", u.Target)
		}
		secrets[u.Target] = true
		if !v.secrets[u.Secret] {
			v.report("secret-unknown", s.Name, at, "undefined secret %q; declare it under the top-level secrets",
				u.Secret)
		}
	}
	v.checkResources(s, c)
}

// checkProcess checks the values that the kernel or the runtime would reject only when the container is created.
func (v *validator) checkProcess(s *Service, c *Container) {
	for _, name := range slices.Sorted(maps.Keys(c.Env)) {
		if name == "" || strings.ContainsAny(name, "=\x00") || strings.Contains(c.Env[name], "\x00") {
			v.report("container-value", s.Name, c.Name+".env["+name+"]",
				"invalid variable %q; the name must be non-empty and without =, and NUL bytes are not allowed", name)
		}
	}
	if strings.ContainsFunc(c.User, isSpaceOrControl) || strings.Count(c.User, ":") > 1 {
		v.report("container-value", s.Name, c.Name+".user",
			"invalid user %q; use USER or USER:GROUP, as names or IDs", c.User)
	}
	if c.WorkingDir != "" && !strings.HasPrefix(c.WorkingDir, "/") {
		v.report("container-value", s.Name, c.Name+".workingDir",
			"working directory %q must be an absolute path", c.WorkingDir)
	}
	if n := c.ContainerName; n != "" && (!namePattern.MatchString(n) || len(n) > MaxServiceName) {
		v.report("container-value", s.Name, c.Name+".containerName",
			"invalid container_name %.80q; use at most %d letters, digits, ., - and _, starting with a letter or digit",
			n, MaxServiceName)
	}
	const least = Duration(1e6) // as in Docker
	if h := c.Health; h != nil && (h.Interval != 0 && h.Interval < least || h.Timeout != 0 && h.Timeout < least ||
		h.StartInterval != 0 && h.StartInterval < least) {
		v.report("container-value", s.Name, c.Name+".health", "healthcheck intervals and timeout must be at least 1ms")
	}
}

func (v *validator) checkResources(s *Service, c *Container) {
	r, at := c.Resources, c.Name+".resources"
	const least = 6 << 20 // as in Docker; no container starts with less
	switch {
	case r.Memory < 0:
		v.report("resources", s.Name, at+".memory",
			"the memory limit of %s is negative or too large; use a size such as 512m", c.Name)
	case r.CPU < 0:
		v.report("resources", s.Name, at+".cpu", "the CPU limit of %s must not be negative", c.Name)
	case r.ReserveMemory < 0 || r.ShmSize < 0 || r.ReserveCPU < 0 || r.Pids < -1:
		v.report("resources", s.Name, at, "limits and reservations of %s must not be negative", c.Name)
	case r.Memory > 0 && r.Memory < least:
		v.report("resources", s.Name, at+".memory", "the memory limit is %s; containers need at least %s", r.Memory,
			Bytes(least))
	case r.Memory > 0 && r.ReserveMemory > r.Memory:
		v.report("resources", s.Name, at+".memory",
			"the memory reservation (%s) exceeds the limit (%s); lower it or raise the limit",
			r.ReserveMemory, r.Memory)
	case r.MemorySwap > 0 && r.Memory == 0:
		v.report("resources", s.Name, at+".memorySwap", "memswap_limit needs a mem_limit")
	case r.MemorySwap > 0 && r.MemorySwap < r.Memory:
		v.report("resources",
			s.Name, at+".memorySwap",
			"memswap_limit counts memory and swap together, so it cannot be below mem_limit (%s)", r.Memory)
	case r.CPU > 0 && r.ReserveCPU > r.CPU:
		v.report("resources", s.Name, at+".cpu",
			"the CPU reservation (%s) exceeds the limit (%s); lower it or raise the limit", r.ReserveCPU, r.CPU)
	}
	for _, u := range c.Ulimits {
		if u.Hard >= 0 && (u.Soft > u.Hard || u.Soft < 0) {
			v.report("ulimit", s.Name, c.Name+".ulimits", "the soft limit of %s exceeds its hard limit; lower it", u.Name)
		}
	}
}

// isSpaceOrControl reports whether a rune would separate or end words in a container's configuration files.
func isSpaceOrControl(r rune) bool { return r <= ' ' || r == 0x7f }
