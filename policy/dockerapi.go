package policy

import (
	"cmp"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// DockerAccess is the value of `dockerAPI` in policy.yaml. If it is set, a mount of docker.sock gets
// gitopsd's own API even where the host's socket would be permitted.
type DockerAccess string

// The values of `dockerAPI`.
const (
	DockerRead DockerAccess = "read" // everything except logs
	DockerLogs DockerAccess = "logs" // also logs
	// DockerControl also permits stop, start, restart, kill and exec in the stacks of the same source.
	DockerControl DockerAccess = "control"
)

func (d *document) dockerAccess(n *yaml.Node) DockerAccess {
	access := DockerAccess(d.text(n))
	if access != DockerRead && access != DockerLogs && access != DockerControl && !d.failed(n.Line) {
		d.fail(n, "unknown dockerAPI access %q; use read, logs or control", n.Value)
	}
	return access
}

// DockerGrants maps stacks to their `dockerAPI` setting. The empty key holds the default.
type DockerGrants map[string]DockerAccess

// Of returns the setting that applies to a stack.
func (g DockerGrants) Of(stack string) DockerAccess { return cmp.Or(g[stack], g[""]) }

// DockerGrants returns all `dockerAPI` settings of the policy source.
func (e *Engine) DockerGrants() DockerGrants {
	grants := DockerGrants{}
	for name, scope := range e.opts.Source.Stacks {
		if scope.DockerAPI != "" {
			grants[name] = scope.DockerAPI
		}
	}
	if access := e.opts.Source.DockerAPI; access != "" {
		grants[""] = access
	}
	return grants
}

// ResolveDockerSockets gives each mount of docker.sock the host's socket if policy permits that, and
// the read-only API otherwise. Call it before [Engine.Review]. It does not modify its argument.
func (e *Engine) ResolveDockerSockets(s manifest.Stack) (resolved manifest.Stack, changed bool) {
	for i := range s.Services {
		for j := range s.Services[i].Containers {
			for k, m := range s.Services[i].Containers[j].Mounts {
				if !m.IsDockerSocket() {
					continue
				}
				kind := e.dockerSocketKind(s, s.Services[i].Name, s.Services[i].Containers[j].Name)
				if kind == m.Kind {
					continue
				}
				s.Services = slices.Clone(s.Services)
				s.Services[i].Containers = slices.Clone(s.Services[i].Containers)
				c := &s.Services[i].Containers[j]
				c.Mounts = slices.Clone(c.Mounts)
				c.Mounts[k].Kind, changed = kind, true
			}
		}
	}
	return s, changed
}

// dockerSocketKind also counts expired exemptions: the stack is then blocked with an explanation,
// instead of being restarted with another socket at midnight.
func (e *Engine) dockerSocketKind(s manifest.Stack, service, container string) manifest.MountKind {
	finding := Finding{
		Rule: ruleEngineSockets, Stack: s.Name, Service: service, Container: container, HostPath: "/run/docker.sock",
	}
	isExempt := slices.ContainsFunc(e.opts.Source.Exemptions, func(x Exemption) bool { return covers(x, finding) })
	isEnforced := weaker(e.Level(&s), e.setLevel(Baseline, &Input{Stack: s})) == Enforce
	if e.DockerGrants().Of(s.Name) == "" && (isExempt || !isEnforced) {
		return manifest.MountBind
	}
	return manifest.MountDockerAPI
}
