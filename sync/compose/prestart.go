package compose

import (
	"cmp"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file turns the steps of pre_start into init containers of their service. compose-go has already given each step
// the service's settings, except for its volumes.

const (
	preStartKey = "pre_start"
	stepPath    = "services.*." + preStartKey + ".[]"
	maxSteps    = 16 // of a service
)

// stepName returns the name of a step's container, as Compose has it.
func stepName(service string, index int) string {
	return service + "-" + preStartKey + "-" + strconv.Itoa(index)
}

// stepPlace is where a step is written.
type stepPlace struct {
	service string
	index   int
}

// asServiceKeys returns the keys that lead into a step as if the step were its service. Others stay as they are.
func asServiceKeys(keys []string) []string {
	if len(keys) > 4 && keys[0] == "services" && keys[2] == preStartKey {
		return slices.Concat(keys[:2], keys[4:])
	}
	return keys
}

// locateInStep is [scanner.Locate] for keys of a step, which it may inherit.
func (s *scanner) locateInStep(step stepPlace, keys []string) (manifest.Pos, bool) {
	service := []string{"services", step.service}
	own, isOwn := s.Locate(slices.Concat(service, []string{preStartKey, strconv.Itoa(step.index)}, keys)...)
	if inherited, isInherited := s.Locate(slices.Concat(service, keys)...); !isOwn && isInherited {
		return inherited, true
	}
	return own, isOwn
}

// addSteps adds the steps of each service to its task. built has the containers with a build, by the image that they make.
func (c *converter) addSteps(parts map[string]*part, built map[string]*manifest.Container) {
	for _, name := range sortedKeys(parts) {
		p := parts[name]
		switch {
		case len(p.compose.PreStart) == 0:
		case len(p.compose.PreStart) > maxSteps: // from several files
			c.Refuse(name, preStartKey, "more than %d steps; combine them", maxSteps)
		case p.join != "":
			c.Refuse(name, preStartKey, "a service that joins the network of %s cannot have steps; "+
				"use a service with x-gitops: {init: true}", p.join)
		case hasSeveralTasks(&p.service):
			c.Refuse(name, preStartKey, "a service with several replicas cannot have steps; "+
				"use a separate service, and depend on it with service_completed_successfully")
		default:
			for i := 0; i < len(p.compose.PreStart) && !c.Stopped(); i++ {
				c.addStep(p, i, built)
			}
		}
	}
}

func (c *converter) addStep(p *part, index int, built map[string]*manifest.Container) {
	hook, service := p.compose.PreStart[index], p.compose.Name
	in := types.ServiceConfig{Name: stepName(service, index), ContainerSpec: hook.ContainerSpec}
	if _, isTaken := c.project.Services[in.Name]; isTaken {
		c.Refuse(service, preStartKey, "step %d has the name of service %s; rename that service", index, in.Name)
		return
	}
	c.steps[in.Name] = stepPlace{service, index}
	defer c.attributeProblems(len(c.Problems), service)
	if hook.PerReplica {
		c.Refuse(in.Name, "per_replica", "Docker Compose does not support it either; remove the key")
	}
	for _, key := range differingTaskKeys(&in.ContainerSpec, &p.compose.ContainerSpec) {
		c.Refuse(in.Name, key, "a step of pre_start runs in the task of %s; set the key there", service)
	}

	main := p.service.Main()
	inheritsImage := in.Image == p.compose.Image
	if inheritsImage {
		in.Build, in.Platform = p.compose.Build, cmp.Or(in.Platform, p.compose.Platform)
	} else if in.PullPolicy == types.PullPolicyBuild {
		in.PullPolicy = ""
	}
	k := c.convertStep(in)
	if inheritsImage {
		k.Image, k.Builds, k.PullPolicy = main.Image, main.Builds, main.PullPolicy
	} else if from := built[k.Image]; from != nil && k.PullPolicy != manifest.PullAlways {
		k.Image, k.Builds, k.PullPolicy = from.Image, from.Builds, from.PullPolicy
	}
	k.DependsOn, k.PIDFrom, k.IPCFrom = main.DependsOn, main.PIDFrom, main.IPCFrom
	c.inheritMounts(&k, main)
	p.service.Containers = append(p.service.Containers, k)
}

// convertStep converts the keys of a step's container.
func (c *converter) convertStep(in types.ServiceConfig) manifest.Container {
	c.recordOrigins(in)
	c.values(in)
	k := c.convertContainer(in, &extension.Service{})
	c.hostNamespaces(in, &k)
	c.useDockerAPI(in, k.Mounts)
	c.processKeys(in, &k)
	c.refuseBuiltNames(in.Name, "image", k.Image)
	c.Out.AddMetadata(in.Name, manifest.Metadata{Annotations: in.Annotations})
	k.InitContainer, k.PreStart = true, true
	k.ScratchVolumes = true // Compose removes them with the step
	k.Health = &manifest.Health{Disabled: true}
	k.Labels = nil                // a proxy would take the step for a server
	k.Resources.ReserveMemory = 0 // the service's own reservation is unused meanwhile
	return k
}

// inheritMounts gives a step the volumes of its service, as volumes_from does.
func (c *converter) inheritMounts(step, main *manifest.Container) {
	if !c.Charge(diag.Weight{Bytes: len(manifest.Canonical(main.Mounts))}, c.Out.Origin(step.Name)) {
		return
	}
	for _, m := range main.Mounts {
		own := slices.IndexFunc(step.Mounts, func(own manifest.Mount) bool { return own.Target == m.Target })
		if own >= 0 && step.Mounts[own] == m { // a config
			step.Mounts[own].InPlace = main.Reloads(m)
		}
		if own >= 0 || m.Kind == manifest.MountTmpfs || m.Kind == manifest.MountAnonymous {
			continue
		}
		m.NoCopy, m.InPlace = m.Kind == manifest.MountVolume, main.Reloads(m)
		step.Mounts = append(step.Mounts, m)
		c.Out.Origins[step.Name+".mounts["+m.Target+"]"] = c.Out.Origin(main.Name + ".mounts[" + m.Target + "]")
		if name, isRelative := c.relative[[2]string{main.Name, m.Target}]; isRelative {
			c.relative[[2]string{step.Name, m.Target}] = name
		}
	}
	byTarget := func(a, b manifest.Mount) int { return strings.Compare(a.Target, b.Target) }
	step.Mounts = slices.SortedStableFunc(slices.Values(step.Mounts), byTarget)
	step.VolumesFrom = append([]manifest.ContainerRef{{Service: main.Name, Container: main.Name}}, main.VolumesFrom...)
}

// differingTaskKeys returns the keys that a step sets for itself, although all containers of a task share them.
func differingTaskKeys(step, service *types.ContainerSpec) (keys []string) {
	for key, values := range map[string][2]any{
		"dns": {step.DNS, service.DNS}, "dns_opt": {step.DNSOpts, service.DNSOpts},
		"dns_search": {step.DNSSearch, service.DNSSearch}, "domainname": {step.DomainName, service.DomainName},
		"extra_hosts": {step.ExtraHosts, service.ExtraHosts}, "hostname": {step.Hostname, service.Hostname},
		"ipc": {step.Ipc, service.Ipc}, "mac_address": {step.MacAddress, service.MacAddress},
		"network_mode": {step.NetworkMode, service.NetworkMode}, "networks": {step.Networks, service.Networks},
		"pid": {step.Pid, service.Pid}, "sysctls": {step.Sysctls, service.Sysctls},
		"userns_mode": {step.UserNSMode, service.UserNSMode}, "volumes_from": {step.VolumesFrom, service.VolumesFrom},
	} {
		if !reflect.DeepEqual(values[0], values[1]) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// attributeProblems gives the problems of a step, which begin at an index, to its service. It drops those that the step
// has only inherited.
func (c *converter) attributeProblems(first int, service string) {
	ofStep := c.Problems[first:]
	c.Problems = slices.Clone(c.Problems[:first])
	for _, p := range ofStep {
		if p.Service != "" {
			p.Service = service
		}
		if !slices.Contains(c.Problems, p) {
			c.Problems = append(c.Problems, p)
		}
	}
}
