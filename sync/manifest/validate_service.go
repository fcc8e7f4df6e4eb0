package manifest

import (
	"cmp"
	"slices"
)

func (v *validator) checkService(s *Service) {
	name := s.Name
	if !namePattern.MatchString(name) || len(name) > MaxServiceName {
		v.report("service-name", name,
			name, "invalid service name %.80q; use at most %d letters, digits, ., - and _, "+
				"starting with a letter or digit",
			name, MaxServiceName)
	}
	if s.Replicas < 0 {
		v.report("replicas", name, name+".replicas", "replicas is %d; use 0 or more", s.Replicas)
	}
	if s.Job() && s.Restart.Condition == RestartAny {
		v.report("job-restart", name, name+".restart", "a job cannot restart after every exit; use on-failure or none")
	}
	if len(s.Containers) == 0 {
		v.report("service-empty", name, name, "the service has no container")
	}
	for i := range s.Containers {
		v.checkContainer(s, &s.Containers[i])
	}
	v.checkContainerOrder(s)
	for _, a := range s.Networks {
		v.checkAttachment(s, a)
	}
	v.checkNameResolution(s)
	if s.NetworkMode != "" && len(s.Networks) > 0 {
		v.report("network-mode", name, name+".networkMode",
			"network_mode %s and networks are mutually exclusive; keep one of them", s.NetworkMode)
	}
	if s.NetworkMode == "none" && len(s.Ports) > 0 {
		v.report("network-mode", name, name+".ports",
			"a service without a network cannot publish ports; remove ports: or network_mode: none")
	}
	if s.NetworkMode == "none" && slices.ContainsFunc(s.Containers, func(c Container) bool {
		return c.Probe != nil || c.Readiness != nil // the probe would reach the host
	}) {
		v.report("network-mode", name, name+".probe",
			"probes require a network; use a healthcheck command, or remove network_mode: none")
	}
	for _, d := range s.DependsOn {
		switch dep := v.stack.Service(d.Service); {
		case d.Service == name:
			v.report("depends-on-circle", name, name+".dependsOn", "the service depends on itself; remove the dependency")
		case dep == nil && !d.Optional:
			v.report("depends-on-unknown", name, name+".dependsOn",
				"depends_on: unknown service %q; define it or remove the dependency", d.Service)
		case dep != nil && dep.Schedule != nil:
			v.report("schedule", name, name+".dependsOn",
				"depends_on: %q runs only on a schedule; remove the dependency", d.Service)
		case dep != nil && d.Condition == Completed && dep.Restart.Condition == RestartAny && !dep.Job():
			v.report("depends-on-never", name, name+".dependsOn",
				"depends_on: %q never completes, because it always restarts; set its restart to on-failure or \"no\"",
				d.Service)
		}
	}
	v.checkUpdatePolicies(s)
	v.checkStartFirst(s)
	v.checkJob(s)
	v.checkGang(s)
	v.checkStandby(s)
	v.checkAutoscale(s)
	v.noteQuotaBelowMax(s)
	v.noteSharedPort(s)
	if s.Schedule == nil {
		v.checkNodeLoss(s)
		v.checkRollout(s)
		v.checkStateful(s)
		v.checkDisruption(s)
	}
}

// checkJob checks the settings that only jobs have, and those that a scheduled job cannot have because each tick
// creates exactly one task.
func (v *validator) checkJob(s *Service) {
	if s.JobLimit != (JobLimit{}) && !s.Job() {
		v.report("job", s.Name, s.Name+".jobLimit",
			"x-gitops job applies only to jobs; remove it, or set deploy.mode: replicated-job")
	}
	if s.Schedule == nil {
		if s.JobLimit.Parallelism > 0 && s.Mode == GlobalJob {
			v.report("job", s.Name, s.Name+".jobLimit",
				"mode %s runs one task on each node, all at once; remove parallelism", s.Mode)
		}
		return
	}
	never := func(is bool, why string) {
		if is {
			v.report("schedule", s.Name, s.Name+".schedule", "a scheduled job %s", why)
		}
	}
	never(s.Mode == Global || s.Mode == GlobalJob,
		"runs one task, not one per node; remove mode "+string(s.Mode)+" or the schedule")
	never(s.Replicas != 1 && s.Mode != Global && s.Mode != GlobalJob,
		"runs one task; remove replicas, or define several services")
	never(len(s.Canary) > 0 || s.BlueGreen != nil,
		"uses the new version for its next run, without a rollout; remove rollout")
	never(s.JobLimit.Parallelism > 0, "runs one task; remove parallelism")
	never(s.Exclusive && v.stack.standbyOwner(s) == nil,
		"is never rescheduled; remove exclusive (concurrency: forbid prevents overlapping runs)")
	never(s.Disconnect == KeepOriginal, "is not replaced when its node is lost; remove disconnect")
	never(s.Stateful, "has no stable slots; remove stateful")
	never(s.FixedAddress(), "cannot have a fixed address, because finished runs keep theirs; remove ipv4_address")
}

// checkNodeLoss checks disconnect and exclusive, which apply while nodes cannot reach each other.
func (v *validator) checkNodeLoss(s *Service) {
	global := s.Mode == Global || s.Mode == GlobalJob
	at := s.Name + ".disconnect"
	if s.Disconnect == KeepOriginal && global {
		v.report("disconnect", s.Name, at,
			"tasks of mode %s are never replaced on another node; remove disconnect", s.Mode)
	}
	if !s.Exclusive || v.stack.standbyOwner(s) != nil {
		return
	}
	at = s.Name + ".exclusive"
	if global {
		v.report("exclusive", s.Name, at, "exclusive does not apply to mode %s; remove exclusive", s.Mode)
	}
	if s.Disconnect == KeepOriginal {
		v.report("exclusive", s.Name, at,
			"an exclusive task is killed before it is replaced, so it cannot be kept; remove disconnect")
	}
	for i, u := range []UpdatePolicy{s.Update, s.Rollback} {
		what := [...]string{"update", "rollback"}[i]
		if u.StartFirst {
			v.report("exclusive", s.Name, s.Name+"."+what, "%s_config has order: start-first, "+
				"but an exclusive service cannot run two tasks at once; use stop-first", what)
		}
	}
	for i := range s.Containers {
		for _, m := range s.Containers[i].Mounts {
			if !v.stack.IsLocalData(m) {
				continue
			}
			what := cmp.Or(m.Source, m.Target)
			v.report("exclusive", s.Name, s.Containers[i].Name+".mounts["+m.Target+"]", "%s is local data and pins the "+
				"task to its node, so exclusive has no effect; remove exclusive, or set x-gitops storage: "+
				"shared if all nodes see the same data", what)
		}
	}
}

// checkStateful checks that a stateful service has distinct slots, and that its partition is in range.
func (v *validator) checkStateful(s *Service) {
	if s.Stateful && s.Mode != Replicated {
		v.report("stateful", s.Name, s.Name+".stateful",
			"stateful requires mode replicated, not %s; remove stateful or mode", s.Mode)
	}
	for i, u := range []UpdatePolicy{s.Update, s.Rollback} {
		what := [...]string{"update", "rollback"}[i]
		if s.Stateful && u.StartFirst {
			v.report("stateful", s.Name, s.Name+"."+what,
				"%s_config has order: start-first, but stateful tasks cannot share a name and volume; use stop-first",
				what)
		}
	}
	most := s.Replicas
	if s.Autoscale != nil {
		_, most = s.Autoscale.Bounds()
	}
	if s.Mode == Replicated && (s.Partition < 0 || s.Partition > most) {
		v.report("stateful", s.Name, s.Name+".partition",
			"partition %d is out of range for %d replicas; use 0 to %d", s.Partition, most, most)
	}
}

// checkAutoscale checks that tasks can be added and removed, and that the metrics can be measured.
func (v *validator) checkAutoscale(s *Service) {
	a := s.Autoscale
	if a == nil {
		return
	}
	_, most := a.Bounds()
	refuse := func(format string, args ...any) { v.report("autoscale", s.Name, s.Name+".autoscale", format, args...) }
	switch {
	case s.Schedule != nil:
		refuse("a scheduled job cannot be autoscaled; remove autoscale or schedule")
		return
	case s.Job():
		refuse("a job cannot be autoscaled; remove autoscale")
		return
	case s.Mode != Replicated:
		refuse("mode %s runs one task per node; remove autoscale or mode", s.Mode)
		return
	case s.FixedAddress() && most > 1:
		refuse("replicas cannot share a fixed address; remove ipv4_address or autoscale")
	case s.Main().ContainerName != "" && most > 1:
		refuse("replicas cannot share a name; remove container_name or autoscale")
	}
	for i := range a.Metrics {
		m := &a.Metrics[i]
		if m.Resource == ResourceRequests && s.NetworkMode != "" {
			refuse("requests cannot be counted with network_mode: %s; remove network_mode or use a query",
				s.NetworkMode)
		}
		if m.Resource == "" {
			continue
		}
		if _, lacks := s.Granted(m.Resource); m.Percent() && lacks != "" {
			refuse("%s is a percentage of the reservation or limit, and %s has neither; "+
				"set deploy.resources.reservations or use an absolute amount", m.Resource, lacks)
		}
	}
}
