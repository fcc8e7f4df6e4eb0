package compose

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// networks converts the top-level networks. External ones called host or none stand for a mode, as in Swarm.
func (c *converter) networks() {
	for _, key := range sortedKeys(c.project.Networks) {
		in := c.project.Networks[key]
		c.recordOrigin("networks."+key, "networks", key)
		if in.External && networkMode(in.Name) != "" {
			continue
		}
		n := manifest.Network{Name: in.Name, Key: key, External: bool(in.External), Internal: in.Internal, Labels: in.Labels}
		refuse := func(part, format string, args ...any) {
			pos, _ := c.Locate("networks", key, part)
			c.Errorf("network", pos, "networks."+key+": "+format, args...)
		}
		switch in.Driver {
		case "", "bridge", "default":
		case "overlay":
			n.Overlay = !n.External
		case "macvlan":
			if !in.External {
				n.Macvlan = macvlanOf(in, refuse)
			}
		case "host":
			refuse("driver", "driver host cannot be used for a stack's network; set network_mode: host on the services")
		case "null":
			refuse("driver", "driver null cannot be used for a stack's network; set network_mode: none on the services")
		default:
			refuse("driver", "driver %s is not supported; remove it, or use bridge, overlay or macvlan", in.Driver)
		}
		if in.Driver != "macvlan" {
			c.networkOptions(key, in)
		}
		c.networkIPv6(in, &n)
		if in.EnableIPv4 != nil && !*in.EnableIPv4 {
			refuse("enable_ipv4", "IPv4 is required; remove enable_ipv4")
		}
		if d := in.Ipam.Driver; d != "" && d != "default" {
			refuse("ipam", "IPAM driver %s is not supported; remove it", d)
		}
		for _, pool := range in.Ipam.Config {
			if pool == nil || strings.Contains(pool.Subnet, ":") {
				continue
			}
			if n.Subnet != "" && pool.Subnet != "" {
				refuse("ipam", "only one subnet is supported; keep %s or %s", n.Subnet, pool.Subnet)
				continue
			}
			n.Subnet, n.Gateway = cmp.Or(pool.Subnet, n.Subnet), cmp.Or(pool.Gateway, n.Gateway)
		}
		c.Out.Networks = append(c.Out.Networks, n)
	}
	slices.SortFunc(c.Out.Networks, func(a, b manifest.Network) int { return strings.Compare(a.Name+"\x00"+a.Key, b.Name+"\x00"+b.Key) })
}

// networkMode says whether the name of an external network stands for a mode.
func networkMode(name string) string {
	if name == "host" || name == "none" {
		return name
	}
	return ""
}

// network gives a service its networks, or the mode that stands for them, and its ports.
func (c *converter) network(in types.ServiceConfig, p *part) {
	s := &p.service
	switch mode := in.NetworkMode; {
	case mode == "host" || mode == "none":
		s.NetworkMode = mode
	case mode == "bridge" || mode == "default":
		c.Notice(in.Name, "network_mode", "network_mode: %s is treated as the stack's default network", mode)
		c.attach(in, p, "default", nil)
	case strings.HasPrefix(mode, types.ServicePrefix):
		p.join = strings.TrimPrefix(mode, types.ServicePrefix)
	case strings.HasPrefix(mode, types.ContainerPrefix):
		p.join = c.byContainerName(strings.TrimPrefix(mode, types.ContainerPrefix))
		if p.join == "" {
			c.Refuse(in.Name,
				"network_mode", "%q: no service in this stack has that container_name; "+
					"move both services into one stack and use service:NAME", mode)
		}
	case mode != "":
		c.Refuse(in.Name, "network_mode", "unknown value %q; use host, none or service:NAME", mode)
	}
	if in.NetworkMode != "" && len(in.Networks) > 0 {
		c.Refuse(in.Name, "network_mode", "network_mode and networks are mutually exclusive; keep one of them")
		return
	}
	for _, key := range byPriority(in.Networks) {
		c.attach(in, p, key, in.Networks[key])
	}
	if s.NetworkMode != "" && len(s.Networks) > 0 {
		c.Notice(in.Name, "networks", "other networks are ignored when a service uses the %s network", s.NetworkMode)
		s.Networks = nil
	}
	if in.MacAddress != "" {
		if len(s.Networks) == 0 {
			c.Refuse(in.Name, "mac_address", "the service has no network interface of its own; remove the key")
		} else if s.Networks[0].MAC == "" {
			s.Networks[0].MAC = in.MacAddress
		}
	}
	c.externalLinks(in)
	s.Ports = c.ports(in)
	s.AppProtocols = appProtocols(in)
	if len(s.Ports) > 0 && s.NetworkMode == "host" {
		c.Notice(in.Name, "ports",
			"ports is ignored with host networking, where the program listens on the host directly")
		s.Ports = nil
	}
	if len(s.Ports) > 0 && p.join != "" {
		c.Refuse(in.Name, "ports", "the service shares the network of %s; publish the ports there", p.join)
	}
}

// byContainerName finds the service that network_mode: container:NAME means.
func (c *converter) byContainerName(name string) string {
	for _, key := range sortedKeys(c.project.Services) {
		if c.project.Services[key].ContainerName == name {
			return key
		}
	}
	if _, ok := c.project.Services[name]; ok {
		return name
	}
	return ""
}

// byPriority orders the networks of a service: the first one gives the default route.
func byPriority(networks map[string]*types.ServiceNetworkConfig) []string {
	keys := sortedKeys(networks)
	rank := func(key string) (gateway, priority int) {
		if n := networks[key]; n != nil {
			return n.GatewayPriority, n.Priority
		}
		return 0, 0
	}
	slices.SortStableFunc(keys, func(a, b string) int {
		ag, ap := rank(a)
		bg, bp := rank(b)
		return cmp.Or(cmp.Compare(bg, ag), cmp.Compare(bp, ap))
	})
	return keys
}

func (c *converter) attach(in types.ServiceConfig, p *part, key string, cfg *types.ServiceNetworkConfig) {
	decl, ok := c.project.Networks[key]
	if !ok && key == "default" {
		decl, ok = types.NetworkConfig{Name: c.Out.ProjectName() + "_default"}, true
		c.Out.Networks = append(c.Out.Networks, manifest.Network{Name: decl.Name, Key: key})
		c.project.Networks = addNetwork(c.project.Networks, key, decl)
	}
	pos, _ := c.Locate("services", in.Name, "networks", key)
	if !ok {
		c.Add(manifest.Error,
			"network-unknown", pos, in.Name, "undefined network %q; declare it under the top-level networks, "+
				"with external: true if another stack owns it", key)
		return
	}
	if mode := networkMode(decl.Name); decl.External && mode != "" {
		p.service.NetworkMode = mode
		c.Out.Origins[in.Name+".networkMode"] = pos
		return
	}
	a := manifest.Attachment{Network: decl.Name}
	if cfg != nil {
		a.Aliases, a.IPv4, a.MAC = sorted(cfg.Aliases), cfg.Ipv4Address, cfg.MacAddress
		if len(a.Aliases) == 0 {
			a.Aliases = nil
		}
		c.attachmentKeys(p, key, cfg, &a)
		a.OmitsName = !cfg.ServiceNameAliasEnabled()
	}
	c.used[decl.Name] = true
	c.Out.Origins[in.Name+".networks["+decl.Name+"]"] = pos
	p.service.Networks = append(p.service.Networks, a)
}

func addNetwork(m types.Networks, key string, n types.NetworkConfig) types.Networks {
	if m == nil {
		m = types.Networks{}
	}
	m[key] = n
	return m
}

func appProtocols(in types.ServiceConfig) (byPort map[string]string) {
	for _, p := range in.Ports {
		if p.AppProtocol == "" {
			continue
		}
		if byPort == nil {
			byPort = map[string]string{}
		}
		byPort[strconv.Itoa(int(p.Target))] = strings.ToLower(p.AppProtocol)
	}
	return byPort
}

func (c *converter) ports(in types.ServiceConfig) []manifest.Port {
	var out []manifest.Port
	hostIP := c.defaultHostIP(in)
	for _, p := range in.Ports {
		target := strconv.Itoa(int(p.Target))
		if p.Target == 0 || p.Target > 65535 {
			c.Refuse(in.Name, "ports", "invalid port %s; use 1 to 65535", target)
			continue
		}
		m := manifest.Port{HostIP: cmp.Or(p.HostIP, hostIP), Target: uint16(p.Target), Protocol: strings.ToLower(p.Protocol)}
		if m.Protocol == "tcp" {
			m.Protocol = ""
		}
		switch p.Mode {
		case "", "ingress":
		case "host":
			m.Mode = p.Mode
		default:
			c.Refuse(in.Name, "ports", "unknown mode %q for port %s; use ingress or host", p.Mode, target)
		}
		if p.Published != "" {
			first, last, isRange := strings.Cut(p.Published, "-")
			n, err := strconv.ParseUint(first, 10, 16)
			if err != nil {
				c.Refuse(in.Name, "ports", "published port %q is not a number from 0 to 65535", p.Published)
				continue
			}
			if isRange && last != first {
				c.Notice(in.Name, "ports",
					"only the first port of range %s is published for port %s", p.Published, target)
			}
			m.Published = uint16(n)
			c.recordOrigin(in.Name+".ports["+first+"]", "services", in.Name, "ports", first)
		}
		out = append(out, m)
	}
	slices.SortStableFunc(out, manifest.ComparePorts)
	return slices.Compact(out)
}

// links gives the services that others link to the aliases that those use.
func (c *converter) links(parts map[string]*part) {
	for _, name := range sortedKeys(parts) {
		p := parts[name]
		for _, l := range p.compose.Links {
			target, alias, _ := strings.Cut(l, ":")
			to, ok := parts[target]
			if !ok {
				c.missing(name, "links", "unknown service %q; define it or remove the link", target)
				continue
			}
			if alias == "" || alias == target {
				continue
			}
			if _, taken := parts[alias]; taken {
				c.Refuse(name, "links", "alias %q is the name of another service; choose a different alias", alias)
				continue
			}
			for i := range to.service.Networks {
				a := &to.service.Networks[i]
				if slices.ContainsFunc(p.service.Networks, func(b manifest.Attachment) bool { return b.Network == a.Network }) {
					a.Aliases = sorted(slices.Concat(a.Aliases, []string{alias}))
				}
			}
		}
	}
}

// missing refuses what names a service that the stack does not have. Of one whose profile is off, the dependency that comes with it told.
func (c *converter) missing(service, key, format, name string) {
	if _, off := c.project.DisabledServices[name]; !off {
		c.Refuse(service, key, format, name)
	}
}

// join moves each service that shares another one's network into that one's tasks, as one more container.
func (c *converter) join(parts map[string]*part) {
	root := map[string]string{} // sidecar -> the service whose tasks it is in
	for _, name := range sortedKeys(parts) {
		at, hops := name, 0
		for parts[at] != nil && parts[at].join != "" && hops <= len(parts) {
			at, hops = parts[at].join, hops+1
		}
		switch {
		case parts[name].join == "":
		case parts[at] == nil:
			c.missing(name, "network_mode", "unknown service %q; use a service in this stack", at)
			parts[name].join = ""
		case hops > len(parts):
			c.Refuse(name, "network_mode",
				"services join each other's network in a cycle; remove network_mode from one of them")
			parts[name].join = ""
		default:
			root[name] = at
		}
	}
	for _, name := range sortedKeys(parts) {
		c.within(name, parts, root)
	}
	for _, name := range sortedKeys(root) {
		c.absorb(parts[root[name]], parts[name])
	}
	for _, name := range sortedKeys(parts) {
		if parts[name].join != "" {
			continue
		}
		if parts[name].extension.Init {
			c.Refuse(name, extension.Key+".init", "an init container must join another service's task; set "+
				"network_mode: service:NAME, "+
				"or use depends_on with service_completed_successfully to run it once for all tasks")
		}
		redirect(&parts[name].service, parts, root)
	}
}

// within takes the dependencies of a service on others of its task out of those of the task: they are its container's.
func (c *converter) within(name string, parts map[string]*part, root map[string]string) {
	s := &parts[name].service
	task := func(service string) string { return cmp.Or(root[service], service) }
	s.DependsOn = slices.DeleteFunc(s.DependsOn, func(d manifest.Dependency) bool {
		switch {
		case task(d.Service) != task(name) || task(name) == name && d.Service == name:
			return false
		case d.Service == parts[name].join && !c.IsWritten("services", name, "depends_on", d.Service):
			return true // implied by network_mode, and the network is there before any container
		case d.Condition == manifest.Completed && root[d.Service] == "":
			c.Refuse(name, "depends_on",
				"a sidecar cannot wait for %s to complete, because their task ends then; remove network_mode",
				d.Service)
			return true
		case d.Condition == manifest.Completed:
			parts[d.Service].extension.Init = true
		}
		s.Containers[0].DependsOn = append(s.Containers[0].DependsOn, manifest.Dependency{Service: d.Service, Condition: d.Condition})
		return true
	})
}

// absorb adds a sidecar to its host. What both say of the task as a whole must agree.
func (c *converter) absorb(host, side *part) {
	h, s := &host.service, &side.service
	in := side.compose
	s.Containers[0].InitContainer = side.extension.Init
	h.Containers = append(h.Containers, s.Containers...)
	if host.extension.RestartUnhealthy == nil && !side.extension.Init && h.Containers[0].Probe == nil {
		h.KeepUnhealthy = true // a restart would take the sidecars down, and a VPN client reconnects by itself
	}
	h.DependsOn = append(h.DependsOn, s.DependsOn...)
	h.StopGrace = max(h.StopGrace, s.StopGrace)
	counted := in.Scale != nil || in.Deploy != nil && (in.Deploy.Replicas != nil || in.Deploy.Mode != "")
	if counted && (s.Replicas != h.Replicas || s.Mode != h.Mode) {
		c.Refuse(s.Name, "deploy", "a sidecar of %s cannot be scaled separately; remove replicas and mode", h.Name)
	}
	if hasPolicy := in.Restart != "" || in.Deploy != nil && in.Deploy.RestartPolicy != nil; hasPolicy && s.Restart != h.Restart {
		if side.extension.Init || h.Job() {
			c.Notice(s.Name, "restart", "an init container or a job's sidecar restarts with its task, as %s does", h.Name)
		} else {
			h.Containers[len(h.Containers)-1].Restart = &s.Restart
		}
	}
	var dropped []string
	for key, set := range map[string]bool{"hostname": s.Hostname != "", "domainname": s.Domainname != "", "extra_hosts": len(s.ExtraHosts) > 0,
		"dns": len(s.DNS.Servers)+len(s.DNS.Search)+len(s.DNS.Options) > 0, "deploy.labels": len(s.Labels) > 0,
		"deploy.update_config":   in.Deploy != nil && in.Deploy.UpdateConfig != nil,
		"deploy.rollback_config": in.Deploy != nil && in.Deploy.RollbackConfig != nil,
		"deploy.placement":       len(s.Placement.Constraints)+len(s.Placement.Spread)+s.Placement.MaxPerNode > 0} {
		if set {
			dropped = append(dropped, key)
		}
	}
	if len(dropped) > 0 {
		slices.Sort(dropped)
		c.Notice(s.Name, dropped[0],
			"ignored on a sidecar: %s; the settings of %s apply", strings.Join(dropped, ", "), h.Name)
	}
	if s.PID != h.PID || s.IPC != h.IPC || s.UserNS != h.UserNS || len(s.Sysctls) > 0 {
		c.Refuse(s.Name, "network_mode",
			"pid, ipc, userns_mode and sysctls apply to the whole task; set them on %s", h.Name)
	}
	for _, key := range extension.TaskKeys(*side.extension) {
		c.Refuse(s.Name, extension.Key+"."+key, "%s applies to the whole task; set it on %s", key, h.Name)
	}
}

// redirect turns dependencies on sidecars into those on their hosts. A task that runs has completed its init containers.
func redirect(s *manifest.Service, parts map[string]*part, root map[string]string) {
	strength := map[manifest.Condition]int{manifest.Started: 1, manifest.Healthy: 2, manifest.Completed: 3}
	byName := map[string]manifest.Dependency{}
	for _, d := range s.DependsOn {
		if to, ok := root[d.Service]; ok {
			if d.Condition == manifest.Completed && parts[d.Service].extension.Init {
				d.Condition = manifest.Started
			}
			d.Service = to
		}
		if old, ok := byName[d.Service]; ok {
			if strength[old.Condition] > strength[d.Condition] {
				d.Condition = old.Condition
			}
			d.Restart, d.Optional = d.Restart || old.Restart, d.Optional && old.Optional
		}
		byName[d.Service] = d
	}
	s.DependsOn = nil
	for _, name := range sortedKeys(byName) {
		s.DependsOn = append(s.DependsOn, byName[name])
	}
}
