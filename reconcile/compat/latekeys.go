package compat

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Releases up to 0.2.0 ignored blkio_config, enable_ipv6, interface_name, SELinux relabeling and the restart policy
// of a joined service. In a stack that they deployed, these stay dormant until a commit replaces tasks anyway.

const lateKeysRule = "key-deferred"

// showsLateKeys reports whether a notice marks such a stack. The rule of the released notices covers other keys too,
// so only their text identifies them.
func showsLateKeys(p manifest.Problem) bool {
	if p.Rule != "key-no-effect" {
		return p.Rule == lateKeysRule
	}
	key, _, _ := strings.Cut(p.Message, " ")
	return key == "blkio_config" || key == "enable_ipv6" ||
		strings.HasSuffix(key, ".interface_name") || strings.HasSuffix(key, ".bind.selinux") ||
		strings.HasPrefix(p.Message, "a sidecar uses the restart policy") ||
		strings.HasSuffix(p.Message, "and restarts as that says")
}

// deferLateKeys removes the keys that are dormant.
func deferLateKeys(v *state.View, next *manifest.Stack, former []manifest.FormerMount) []manifest.Problem {
	e := v.Stacks.Ref(next.Name)
	if e == nil || !slices.ContainsFunc(e.Value.Wanted.Problems, showsLateKeys) {
		return nil
	}
	plain, keys := withoutLateKeys(next)
	previous := &FindDeployed(v, next.Name).Stack
	adapted := plain
	keepOlderKeysDormant(v, &adapted, former)
	if len(keys) == 0 || replacesTasks(adapted.Services, previous, former) {
		return nil
	}
	for i := range plain.Services {
		plain.Services[i].Release = previous.Service(plain.Services[i].Name).Release
	}
	*next = plain
	return []manifest.Problem{{
		Severity: manifest.Notice, Rule: lateKeysRule, Stack: next.Name, File: next.Origin("").File,
		Message: "an earlier version of gitopsd deployed this stack without " + strings.Join(keys, ", ") +
			"; this changes with the next commit that replaces tasks",
	}}
}

// replacesTasks reports whether one of the services gets new tasks, even with its former mounts.
func replacesTasks(services []manifest.Service, previous *manifest.Stack, former []manifest.FormerMount) bool {
	return slices.ContainsFunc(services, func(s manifest.Service) bool {
		was := previous.Service(s.Name)
		if was == nil {
			return true
		}
		s.Release = was.Release
		withFormer, _ := s.WithFormerMounts(former)
		return min(manifest.EffectOf(was, &s), manifest.EffectOf(was, &withFormer)) == manifest.Replace
	})
}

// withoutLateKeys returns a stack as the earlier releases rendered it, and the keys that this leaves out.
func withoutLateKeys(stack *manifest.Stack) (out manifest.Stack, keys []string) {
	note := func(key string, isUsed bool) {
		if isUsed && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	out = *stack
	out.Networks, out.Services = slices.Clone(out.Networks), slices.Clone(out.Services)
	for i := range out.Networks {
		n := &out.Networks[i]
		note("enable_ipv6", n.IPv6)
		n.IPv6, n.Subnet6 = false, ""
	}
	for i := range out.Services {
		s := &out.Services[i]
		s.Networks, s.Containers = slices.Clone(s.Networks), slices.Clone(s.Containers)
		for k := range s.Networks {
			note("interface_name", s.Networks[k].Interface != "")
			s.Networks[k].Interface = ""
		}
		for k := range s.Containers {
			c := &s.Containers[k]
			note("blkio_config", len(c.BlockIO) > 0)
			note("the restart policy of a joined service", c.Restart != nil)
			c.BlockIO, c.Restart, c.Mounts = nil, nil, slices.Clone(c.Mounts)
			for m := range c.Mounts {
				note("SELinux relabeling (z, Z)", c.Mounts[m].Relabel != "")
				c.Mounts[m].Relabel = ""
			}
		}
	}
	return out, keys
}
