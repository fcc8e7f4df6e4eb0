package compose

import (
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/manifest"
	"github.com/gitopsd/gitopsd/sync/render"
)

// convertService converts one Compose service.
func (c *converter) convertService(in types.ServiceConfig) *part {
	p := &part{compose: in}
	name := in.Name
	x := c.DecodeService(name, in.Extensions)
	p.extension = x
	c.recordOrigins(in)
	c.values(in)
	k := c.convertContainer(in, x)

	s := &p.service
	*s = manifest.Service{Name: name, Hostname: in.Hostname, Domainname: in.DomainName,
		DNS:     manifest.DNS{Servers: in.DNS, Search: in.DNSSearch, Options: in.DNSOpts},
		Sysctls: in.Sysctls, ExtraHosts: in.ExtraHosts.AsList("="), Containers: []manifest.Container{k}}
	slices.Sort(s.ExtraHosts)
	if len(s.ExtraHosts) == 0 {
		s.ExtraHosts = nil
	}
	if in.StopGracePeriod != nil {
		// 0 would select the default, so the shortest duration stands for it.
		s.StopGrace = max(c.span(name, "stop_grace_period", *in.StopGracePeriod), 1)
	}
	c.namespaces(in, s)
	c.ApplyJob(s)
	c.deploy(in, s)
	c.ApplyScheduling(s)
	c.network(in, p)
	c.dropMacvlanPorts(s)
	c.ApplyTraffic(s)
	c.dependencies(in, s)
	c.useDockerAPI(in, k.Mounts)
	c.Out.AddMetadata(in.Name, manifest.Metadata{Annotations: in.Annotations})
	c.noteEngineUse(in, k)
	c.processKeys(in, s.Main())
	return p
}

// convertContainer converts the keys of a service that concern its container rather than its task.
func (c *converter) convertContainer(in types.ServiceConfig, x *extension.Service) manifest.Container {
	name := in.Name
	k := manifest.Container{
		Name: name, Image: c.image(in), Platform: c.platform(in), Runtime: c.runtime(in), PullPolicy: c.pullPolicy(in),
		WorkingDir: in.WorkingDir, User: in.User, Groups: in.GroupAdd, ContainerName: in.ContainerName,
		StopSignal: in.StopSignal, Privileged: in.Privileged, ReadOnly: in.ReadOnly,
		CapAdd: render.Capabilities(in.CapAdd), CapDrop: render.Capabilities(in.CapDrop), CgroupRules: in.DeviceCgroupRules,
		Init: in.Init != nil && *in.Init, TTY: in.Tty, StdinOpen: in.StdinOpen,
		Labels: c.labels(in), Health: c.health(in),
		Probe: c.Probe(name, "probe", x.Probe), Readiness: c.Probe(name, "readiness", x.Readiness),
		Logging: c.logging(in),
	}
	if in.Entrypoint != nil {
		v := slices.Clone([]string(in.Entrypoint))
		k.Entrypoint = &v
	}
	if in.Command != nil {
		v := slices.Clone([]string(in.Command))
		k.Command = &v
	}
	k.Env, k.EnvUnset = c.environment(in)
	k.SecurityOpt, k.NoNewPrivs = c.security(in)
	k.Devices = c.devices(in)
	k.Ulimits = ulimits(in)
	k.Resources = c.resources(in)
	k.Mounts = c.mounts(in, x)
	k.Secrets = c.secretUses(in)
	c.externalConfigs(in, &k)
	c.cdiDevices(in, &k)
	c.lifecycle(in, x, &k)
	c.ApplyFiles(&k)
	return k
}

// namespaces reads pid, ipc, uts, cgroup and userns_mode.
func (c *converter) namespaces(in types.ServiceConfig, s *manifest.Service) {
	const ownService = "unknown value; use host or service:NAME, or remove the key"
	for _, mode := range []*string{&in.Pid, &in.Ipc} {
		if namesContainer(*mode) { // see resolveSharing
			*mode = ""
		}
	}
	switch in.Pid {
	case "":
	case "host":
		s.PID = in.Pid
	default:
		c.Refuse(in.Name, "pid", "%q: %s", in.Pid, ownService)
	}
	switch in.Ipc {
	case "", "host", "private", "shareable", "none":
		s.IPC = in.Ipc
	default:
		c.Refuse(in.Name, "ipc", "%q: %s", in.Ipc, ownService)
	}
	switch in.UserNSMode {
	case "", "host":
		s.UserNS = in.UserNSMode
	default:
		c.Refuse(in.Name, "userns_mode", "unknown value %q; use host, or remove the key", in.UserNSMode)
	}
	c.hostNamespaces(in, s.Main())
}
