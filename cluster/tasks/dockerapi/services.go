package dockerapi

import (
	"cmp"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

var serviceFilters = filters[*service]{
	"id":    hasIDPrefix[*service],
	"name":  hasNamePrefix[*service],
	"label": func(s *service, v string) bool { return hasLabel(s.labels, v) },
	"mode":  func(s *service, v string) bool { return cmp.Or(string(s.spec.Mode), "replicated") == v },
}

var updateStates = map[state.Step]swarm.UpdateState{
	state.StepDone:       swarm.UpdateStateCompleted,
	state.StepUpdating:   swarm.UpdateStateUpdating,
	state.StepMonitoring: swarm.UpdateStateUpdating,
	state.StepPaused:     swarm.UpdateStatePaused,
	state.StepRollback:   swarm.UpdateStateRollbackStarted,
}

func (r *request) listServices() error {
	if r.client.task != "" {
		r.client.serviceList.Store(&listing{r.snapshot, time.Now()})
	}
	return sendList(r, r.services, serviceFilters, r.describeService)
}

func (r *request) inspectService() error { return sendOne(r, r.services, "service", r.describeService) }

func (s *snapshot) meta(version uint64, at time.Time) swarm.Meta {
	return swarm.Meta{Version: swarm.Version{Index: version}, CreatedAt: s.wall(at), UpdatedAt: s.wall(at)}
}

func (s *snapshot) describeService(svc *service) swarm.Service {
	entry, _ := s.view.Services.Get(svc.Key)
	desired := uint64(nodes.Desired(s.view, svc.stack, &state.Spec{Service: *svc.Manifest}))
	endpoint := svc.endpoint()
	out := swarm.Service{
		ID:   svc.id,
		Meta: s.meta(entry.Version, entry.At),
		Spec: swarm.ServiceSpec{
			Annotations:  swarm.Annotations{Name: svc.name, Labels: svc.labels},
			TaskTemplate: taskTemplate(svc.project, svc.spec),
			EndpointSpec: &endpoint.Spec,
		},
		Endpoint:     endpoint,
		UpdateStatus: &swarm.UpdateStatus{State: updateStates[svc.Step]},
		ServiceStatus: &swarm.ServiceStatus{
			DesiredTasks: desired,
			RunningTasks: uint64(len(endpoints.Ready(svc.Tasks))),
		},
	}
	switch svc.spec.Mode {
	case manifest.Global:
		out.Spec.Mode.Global = &swarm.GlobalService{}
	case manifest.GlobalJob:
		out.Spec.Mode.GlobalJob = &swarm.GlobalJob{}
	case manifest.ReplicatedJob:
		out.Spec.Mode.ReplicatedJob = &swarm.ReplicatedJob{MaxConcurrent: &desired, TotalCompletions: &desired}
	default:
		out.Spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &desired}
	}
	return out
}

func (s *service) endpoint() swarm.Endpoint {
	out := swarm.Endpoint{Spec: swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR}}
	for _, p := range endpoints.Ports(s.Service.Service, s.spec) {
		out.Ports = append(out.Ports, swarm.PortConfig{
			Protocol:      network.IPProtocol(p.Proto()),
			TargetPort:    uint32(p.Target),
			PublishedPort: uint32(p.Published),
			PublishMode:   swarm.PortConfigPublishMode(cmp.Or(p.Mode, "ingress")),
		})
	}
	out.Spec.Ports = out.Ports
	for _, name := range state.Keys(s.VIPs) {
		if addr, err := netip.ParseAddr(s.VIPs[name]); err == nil {
			out.Spec.Mode = swarm.ResolutionModeVIP
			out.VirtualIPs = append(out.VirtualIPs, swarm.EndpointVirtualIP{
				NetworkID: networkIdentity(name).id,
				Addr:      netip.PrefixFrom(addr, addr.BitLen()),
			})
		}
	}
	return out
}

func taskTemplate(stack string, spec *manifest.Service) swarm.TaskSpec {
	out := swarm.TaskSpec{Runtime: swarm.RuntimeContainer, ContainerSpec: &swarm.ContainerSpec{
		Image:    familiarImage(spec.Main().Image),
		Hostname: spec.Hostname,
		TTY:      spec.Main().TTY,
		Labels:   merge(spec.Main().Labels, map[string]string{labelNamespace: stack}),
	}}
	for _, a := range spec.Networks {
		out.Networks = append(out.Networks,
			swarm.NetworkAttachmentConfig{Target: networkIdentity(a.Network).id, Aliases: a.Aliases})
	}
	return out
}

func (r *request) listTasks() error {
	return sendList(r, r.tasks, filters[*task]{
		"id":            hasIDPrefix[*task],
		"name":          hasNamePrefix[*task],
		"label":         func(t *task, v string) bool { return hasLabel(t.service.labels, v) },
		"service":       func(t *task, v string) bool { return t.service.id == v || t.service.name == v },
		"desired-state": func(t *task, v string) bool { return string(t.desiredState()) == v },
		"node": func(t *task, v string) bool {
			n := r.node(t.Node)
			return n.id == v || n.name == v
		},
	}, r.describeTask)
}

func (r *request) inspectTask() error { return sendOne(r, r.tasks, "task", r.describeTask) }

func (t *task) desiredState() swarm.TaskState {
	switch t.Desired {
	case state.DesiredReady:
		return swarm.TaskStateReady
	case state.DesiredRun:
		return swarm.TaskStateRunning
	}
	return swarm.TaskStateShutdown
}

var taskStates = map[state.Phase]swarm.TaskState{
	state.PhasePending:  swarm.TaskStateAssigned,
	state.PhasePulling:  swarm.TaskStatePreparing,
	state.PhaseCreated:  swarm.TaskStateReady,
	state.PhaseWaiting:  swarm.TaskStateReady,
	state.PhaseRunning:  swarm.TaskStateStarting, // until it is ready, as in Swarm
	state.PhaseStopping: swarm.TaskStateShutdown,
	state.PhaseGone:     swarm.TaskStateShutdown,
	state.PhaseComplete: swarm.TaskStateComplete,
	state.PhaseFailed:   swarm.TaskStateFailed,
}

func (s *snapshot) describeTask(t *task) swarm.Task {
	entry, _ := s.view.Tasks.Get(t.ID)
	report := &t.report.Value
	out := swarm.Task{
		ID:           t.id,
		Meta:         s.meta(entry.Version, entry.At),
		Annotations:  swarm.Annotations{Labels: map[string]string{}},
		Spec:         taskTemplate(t.service.project, t.spec),
		ServiceID:    t.service.id,
		Slot:         t.Slot,
		NodeID:       nodeID(t.Node),
		DesiredState: t.desiredState(),
		Status:       swarm.TaskStatus{Timestamp: cmp.Or(t.report.At, t.created), State: taskStates[report.Phase]},
	}
	if t.isReady && report.Running() {
		out.Status.State = swarm.TaskStateRunning
	}
	if t.hasContainers() {
		out.Status.ContainerStatus = &swarm.ContainerStatus{
			ContainerID: t.containerID(t.Service),
			ExitCode:    report.ExitCode,
		}
	}
	for _, p := range t.service.endpoint().Ports {
		if p.PublishMode == swarm.PortConfigPublishModeHost {
			out.Status.PortStatus.Ports = append(out.Status.PortStatus.Ports, p)
		}
	}
	for _, a := range t.spec.Networks {
		if addr := s.address(t, a.Network); addr.IsValid() {
			attachment := swarm.NetworkAttachment{Addresses: []netip.Prefix{addr}}
			attachment.Network.ID, attachment.Network.Spec.Name = networkIdentity(a.Network).id, a.Network
			out.NetworksAttachments = append(out.NetworksAttachments, attachment)
		}
	}
	return out
}
