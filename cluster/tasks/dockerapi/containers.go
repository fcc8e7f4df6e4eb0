package dockerapi

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxExposedPorts limits the expansion of port ranges for one container.
const maxExposedPorts = 1024

var containerFilters = filters[*instance]{
	"id":      hasIDPrefix[*instance],
	"name":    matchesName[*instance],
	"label":   func(c *instance, v string) bool { return hasLabel(c.labels, v) },
	"status":  func(c *instance, v string) bool { return string(c.state()) == v },
	"health":  func(c *instance, v string) bool { return string(c.health()) == v },
	"is-task": func(_ *instance, v string) bool { return v == "true" || v == "1" },
	"exited": func(c *instance, v string) bool {
		return c.state() == container.StateExited && strconv.Itoa(c.task.report.Value.ExitCode) == v
	},
	"ancestor": func(c *instance, v string) bool { return isImage(c.spec.Image, v) || c.imageID() == v },
	"network": func(c *instance, v string) bool {
		return slices.ContainsFunc(c.task.spec.Networks, func(a manifest.Attachment) bool {
			return networkIdentity(a.Network).isCalled(v)
		})
	},
	"volume": func(c *instance, v string) bool {
		return slices.ContainsFunc(c.spec.Mounts, func(m manifest.Mount) bool { return m.Source == v || m.Target == v })
	},
}

func (r *request) listContainers() error {
	wanted, err := decodeFilters(r.FormValue("filters"))
	if err != nil {
		return err
	}
	listed := r.containers
	if limit, _ := strconv.Atoi(r.FormValue("limit")); !r.flag("all") && limit <= 0 && wanted["status"] == nil {
		listed = slices.DeleteFunc(slices.Clone(listed), func(c *instance) bool {
			return !c.isRunning() && c.state() != container.StateRestarting
		})
	}
	if r.client.task != "" {
		r.client.containerList.Store(&listing{r.snapshot, time.Now()})
	}
	return sendList(r, listed, containerFilters, r.summarize)
}

// findContainer also resolves the caller's host name, by which programs look for themselves.
func (r *request) findContainer() (*instance, error) {
	ref := strings.TrimPrefix(r.PathValue("id"), "/")
	for _, c := range r.containers {
		if c.task.ID == r.client.task && r.hostname(c.task) == ref {
			return c, nil
		}
	}
	c, err := find(r.containers, "container", ref)
	if err != nil && api.KindOf(err) == api.NotFound {
		if successor := r.findSuccessor(ref); successor != nil {
			return successor, nil
		}
	}
	return c, err
}

func (s *snapshot) hostname(t *task) string {
	node, _ := s.view.Nodes.Get(t.Node)
	return worker.Hostname(t.Task, t.spec, &node.Value)
}

func (c *instance) state() container.ContainerState {
	report := &c.task.report.Value
	hasRun := !c.task.started().IsZero() || report.Failures > 0
	switch {
	case report.Phase == state.PhaseComplete, report.Phase == state.PhaseFailed, hasRun && c.spec.InitContainer:
		return container.StateExited
	case report.Running(), hasRun && report.Phase == state.PhaseStopping:
		return container.StateRunning
	case hasRun:
		return container.StateRestarting
	}
	return container.StateCreated
}

func (c *instance) isRunning() bool { return c.state() == container.StateRunning }

// health is "healthy" only for containers that should receive traffic, because proxies act on it.
func (c *instance) health() container.HealthStatus {
	switch t := c.task; {
	case !c.isRunning():
		return container.NoHealthcheck
	case t.isReady:
		return container.Healthy
	case t.Desired == state.DesiredRun && t.report.Value.Health == state.HealthStarting:
		return container.Starting
	}
	return container.Unhealthy
}

// status is the STATUS column of docker ps.
func (c *instance) status(now time.Time) string {
	report := &c.task.report
	switch c.state() {
	case container.StateRunning:
		health := strings.Replace(string(c.health()), "starting", "health: starting", 1)
		return fmt.Sprintf("Up %s (%s)", units.HumanDuration(now.Sub(cmp.Or(c.task.started(), report.At))), health)
	case container.StateRestarting:
		return fmt.Sprintf("Restarting (%d) %s ago", report.Value.ExitCode, units.HumanDuration(now.Sub(report.At)))
	case container.StateExited:
		return fmt.Sprintf("Exited (%d) %s ago", report.Value.ExitCode, units.HumanDuration(now.Sub(report.At)))
	}
	return "Created"
}

func (c *instance) imageID() string { return c.task.report.Value.Images[c.spec.Name] }

func familiarImage(ref string) string {
	return strings.TrimPrefix(strings.TrimPrefix(ref, "docker.io/library/"), "docker.io/")
}

// isImage compares an image reference with a filter value, whose tag is optional.
func isImage(ref, filter string) bool {
	return strings.HasPrefix(familiarImage(ref)+":", familiarImage(filter)+":")
}

func (c *instance) networkMode() string {
	spec := c.task.spec
	switch {
	case c.spec.Name != spec.Name:
		return "container:" + c.task.containerID(spec.Name)
	case spec.NetworkMode == "" && len(spec.Networks) > 0:
		return spec.Networks[0].Network
	}
	return cmp.Or(spec.NetworkMode, "none")
}

func (c *instance) mounts() []container.MountPoint {
	out := make([]container.MountPoint, len(c.spec.Mounts))
	for i, m := range c.spec.Mounts {
		out[i] = container.MountPoint{Type: mount.TypeBind, Source: m.Source, Destination: m.Target, RW: !m.ReadOnly}
		switch m.Kind {
		case manifest.MountVolume, manifest.MountAnonymous:
			out[i].Type, out[i].Name, out[i].Driver = mount.TypeVolume, m.Source, "local"
		case manifest.MountTmpfs:
			out[i].Type = mount.TypeTmpfs
		}
	}
	return out
}

// ports returns the published ports, and those that only the image or `expose` declares.
func (s *snapshot) ports(c *instance) []container.PortSummary {
	t := c.task
	out, seen := []container.PortSummary{}, map[network.Port]bool{}
	if c.spec.Name == t.spec.Name {
		for _, p := range endpoints.Ports(t.service.Service.Service, t.spec) {
			ip, _ := netip.ParseAddr(cmp.Or(p.HostIP, "0.0.0.0"))
			summary := container.PortSummary{IP: ip, PrivatePort: p.Target, PublicPort: p.Published, Type: p.Proto()}
			out, seen[privatePort(summary)] = append(out, summary), true
		}
	}
	declared, _ := state.ExposedPorts.Get(s.view, t.Spec+"/"+t.Stack+"/"+c.spec.Name)
	for _, text := range slices.Concat(declared.Value, t.report.Value.Exposed[c.spec.Name]) {
		ports, err := network.ParsePortRange(text)
		if err != nil {
			continue // an image may declare anything
		}
		for port := range ports.All() {
			if len(out) >= maxExposedPorts {
				return out
			}
			if !seen[port] {
				seen[port] = true
				out = append(out, container.PortSummary{PrivatePort: port.Num(), Type: string(port.Proto())})
			}
		}
	}
	return out
}

func privatePort(p container.PortSummary) network.Port {
	port, _ := network.PortFrom(p.PrivatePort, network.IPProtocol(p.Type))
	return port
}

func (s *snapshot) summarize(c *instance) *container.Summary {
	out := &container.Summary{
		ID:              c.id,
		Names:           []string{"/" + c.name},
		Image:           familiarImage(c.spec.Image),
		ImageID:         c.imageID(),
		Created:         c.task.created.Unix(),
		Ports:           s.ports(c),
		Labels:          c.labels,
		State:           c.state(),
		Status:          c.status(time.Now()),
		Health:          &container.HealthSummary{Status: c.health()},
		NetworkSettings: &container.NetworkSettingsSummary{Networks: s.endpointsOf(c)},
		Mounts:          c.mounts(),
	}
	out.HostConfig.NetworkMode = c.networkMode()
	return out
}

func (r *request) inspectContainer() error {
	c, err := r.findContainer()
	if err != nil {
		return err
	}
	out := container.InspectResponse{
		ID:           c.id,
		Name:         "/" + c.name,
		Created:      c.task.created.Format(time.RFC3339Nano),
		Args:         []string{},
		State:        c.inspectState(),
		Image:        c.imageID(),
		RestartCount: max(c.task.report.Value.Attempt-1, 0),
		Platform:     "linux",
		HostConfig:   c.hostConfig(),
		Mounts:       c.mounts(),
		Config: &container.Config{
			Hostname:     r.hostname(c.task),
			Image:        familiarImage(c.spec.Image),
			Labels:       c.labels,
			Tty:          c.spec.TTY,
			Env:          []string{},
			ExposedPorts: network.PortSet{},
		},
		NetworkSettings: &container.NetworkSettings{Ports: network.PortMap{}, Networks: r.endpointsOf(c)},
	}
	for _, p := range r.ports(c) {
		port, bindings := privatePort(p), out.HostConfig.PortBindings
		if p.PublicPort != 0 {
			binding := network.PortBinding{HostIP: p.IP, HostPort: strconv.Itoa(int(p.PublicPort))}
			bindings[port] = append(bindings[port], binding)
		}
		out.Config.ExposedPorts[port], out.NetworkSettings.Ports[port] = struct{}{}, bindings[port]
	}
	return r.send(out)
}

func (c *instance) inspectState() *container.State {
	out := &container.State{
		Status:     c.state(),
		Running:    c.isRunning(),
		Restarting: c.state() == container.StateRestarting,
		StartedAt:  c.task.started().Format(time.RFC3339Nano),
		FinishedAt: time.Time{}.Format(time.RFC3339),
	}
	if out.Running {
		out.Health = &container.Health{Status: c.health(), Log: []*container.HealthcheckResult{}}
	} else if out.Status != container.StateCreated {
		out.ExitCode, out.FinishedAt = c.task.report.Value.ExitCode, c.task.report.At.Format(time.RFC3339Nano)
	}
	return out
}

var restartModes = map[manifest.RestartCondition]container.RestartPolicyMode{
	manifest.RestartAny:       container.RestartPolicyAlways,
	manifest.RestartOnFailure: container.RestartPolicyOnFailure,
	manifest.RestartNever:     container.RestartPolicyDisabled,
}

func (c *instance) hostConfig() *container.HostConfig {
	restart, limits := c.task.spec.Restart, &c.spec.Resources
	return &container.HostConfig{
		NetworkMode:    container.NetworkMode(c.networkMode()),
		PortBindings:   network.PortMap{},
		LogConfig:      container.LogConfig{Type: "local"},
		Privileged:     c.spec.Privileged,
		ReadonlyRootfs: c.spec.ReadOnly,
		Resources:      container.Resources{Memory: int64(limits.Memory), NanoCPUs: int64(limits.CPU)},
		RestartPolicy: container.RestartPolicy{
			Name:              restartModes[restart.Condition],
			MaximumRetryCount: restart.MaxAttempts,
		},
	}
}
