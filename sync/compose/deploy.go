package compose

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// deploy reads scale, restart and the deploy section, but for resources.
func (c *converter) deploy(in types.ServiceConfig, s *manifest.Service) {
	d := in.Deploy
	if d == nil {
		d = &types.DeployConfig{}
	}
	switch mode := manifest.Mode(d.Mode); mode {
	case "", "replicated":
	case manifest.Global, manifest.ReplicatedJob, manifest.GlobalJob:
		s.Mode = mode
	default:
		c.Refuse(in.Name, "deploy.mode",
			"unknown value %q; use replicated, global, replicated-job or global-job", d.Mode)
	}
	s.Replicas = c.replicas(in, d, s.Mode)
	s.Restart = c.restart(in, d, s.Job())
	s.Update = c.update(in.Name, "update_config", d.UpdateConfig)
	s.Rollback = c.update(in.Name, "rollback_config", d.RollbackConfig)
	if len(d.Labels) > 0 {
		s.Labels = d.Labels
	}
	s.Placement = manifest.Placement{Constraints: d.Placement.Constraints, MaxPerNode: int(min(d.Placement.MaxReplicas, math.MaxInt32))}
	for _, p := range d.Placement.Preferences {
		if _, err := manifest.ParseSpread(p.Spread); err != nil {
			c.Notice(in.Name, "deploy.placement.preferences",
				"spread: %v; it is ignored, as in Swarm, and tasks are spread over all nodes", err)
		}
		s.Placement.Spread = append(s.Placement.Spread, p.Spread)
	}
	for _, k := range d.Placement.Constraints {
		if _, err := manifest.ParseConstraint(k); err != nil {
			c.Refuse(in.Name, "deploy.placement.constraints", "%v", err)
		}
	}
	switch d.EndpointMode {
	case "", "vip":
	case manifest.EndpointDNSRR:
		s.Endpoint = manifest.EndpointDNSRR
	default:
		c.Refuse(in.Name, "deploy.endpoint_mode", "unknown value %q; use vip or dnsrr", d.EndpointMode)
	}
}

func (c *converter) replicas(in types.ServiceConfig, d *types.DeployConfig, mode manifest.Mode) int {
	if in.Scale != nil && d.Replicas != nil && *in.Scale != *d.Replicas {
		c.Refuse(in.Name, "scale", "scale is %d but deploy.replicas is %d; keep one of them", *in.Scale, *d.Replicas)
	}
	if mode == manifest.Global || mode == manifest.GlobalJob {
		if in.Scale != nil || d.Replicas != nil {
			c.Refuse(in.Name, "deploy.replicas", "mode %s runs one task on each node; remove replicas", mode)
		}
		return 0
	}
	n := 1
	for _, v := range []*int{d.Replicas, in.Scale} {
		if v != nil {
			n = *v
		}
	}
	const most = 10_000
	if n < 0 || n > most {
		c.Refuse(in.Name, "deploy.replicas", "invalid replica count %d; use 0 to %d", n, most)
		return 1
	}
	if n > 1 && in.ContainerName != "" {
		c.Refuse(in.Name, "container_name", "%d replicas cannot share one name; remove container_name or replicas", n)
	}
	return n
}

func (c *converter) restart(in types.ServiceConfig, d *types.DeployConfig, job bool) manifest.RestartPolicy {
	out := manifest.RestartPolicy{Condition: manifest.RestartOnFailure}
	switch policy, attempts, _ := strings.Cut(in.Restart, ":"); policy {
	case "":
	case "no":
		out.Condition = manifest.RestartNever
	case "always", "unless-stopped":
		out.Condition = manifest.RestartAny
	case "on-failure":
		if attempts != "" {
			n, err := strconv.Atoi(attempts)
			if err != nil || n < 0 { // 0 is no limit
				c.Refuse(in.Name, "restart", "%q: use a number of attempts, such as on-failure:3", in.Restart)
			}
			out.MaxAttempts = n
		}
	default:
		c.Refuse(in.Name, "restart", "unknown value %q; use no, always, on-failure or unless-stopped", in.Restart)
	}
	if r := d.RestartPolicy; r != nil {
		switch cond := manifest.RestartCondition(r.Condition); cond {
		case "": // the other keys complete restart
			if in.Restart == "" {
				out.Condition = manifest.RestartAny
			}
		case manifest.RestartAny, manifest.RestartOnFailure, manifest.RestartNever:
			out.Condition = cond
		case "no":
			out.Condition = manifest.RestartNever
		case "always", "unless-stopped":
			out.Condition = manifest.RestartAny
			c.Notice(in.Name, "deploy.restart_policy.condition",
				"%s is a value of restart, not of restart_policy; it is treated as any", cond)
		default:
			c.Refuse(in.Name, "deploy.restart_policy.condition", "unknown value %q; use any, on-failure or none", cond)
		}
		if r.MaxAttempts != nil {
			out.MaxAttempts = int(min(*r.MaxAttempts, math.MaxInt32))
		}
		if r.Delay != nil {
			out.Delay = c.span(in.Name, "deploy.restart_policy.delay", *r.Delay)
		}
		if r.Window != nil {
			out.Window = c.span(in.Name, "deploy.restart_policy.window", *r.Window)
		}
	}
	if job && out.Condition == manifest.RestartAny {
		out.Condition = manifest.RestartOnFailure // as in Swarm: a job that succeeded is done
	}
	return out
}

func (c *converter) span(service, key string, d types.Duration) manifest.Duration {
	if d < 0 {
		c.Refuse(service, key, "the duration must not be negative")
	}
	return manifest.Duration(d)
}

func (c *converter) update(service, key string, u *types.UpdateConfig) manifest.UpdatePolicy {
	out := manifest.UpdatePolicy{Parallelism: 1}
	if u == nil {
		return out
	}
	at := "deploy." + key
	if u.Parallelism != nil {
		out.Parallelism = int(min(*u.Parallelism, math.MaxInt32))
	}
	out.Delay, out.Monitor = c.span(service, at+".delay", u.Delay), c.span(service, at+".monitor", u.Monitor)
	switch action := manifest.FailureAction(u.FailureAction); action {
	case "", manifest.ActionPause, manifest.ActionContinue, manifest.ActionRollback:
		out.FailureAction = action
	default:
		c.Refuse(service, at+".failure_action", "unknown value %q; use pause, continue or rollback", action)
	}
	switch u.Order {
	case "", "stop-first":
	case "start-first":
		out.StartFirst = true
	default:
		c.Refuse(service, at+".order", "unknown value %q; use stop-first or start-first", u.Order)
	}
	ratio, err := exact(u.MaxFailureRatio)
	if err != nil || ratio < 0 || ratio > 1e9 {
		c.Refuse(service, at+".max_failure_ratio", "must be a number from 0 to 1")
	}
	out.MaxFailures = int(ratio / 1000)
	return out
}

// applyDefaultOrder applies defaults.order of gitops.yaml to the services that name no order.
func (c *converter) applyDefaultOrder() {
	if c.settings.File.Defaults.Order != "start-first" {
		return
	}
	for i := range c.Out.Services {
		s := &c.Out.Services[i]
		d := cmp.Or(c.project.Services[s.Name].Deploy, &types.DeployConfig{})
		hasOrder := d.UpdateConfig != nil && d.UpdateConfig.Order != ""
		if !c.Out.CanStartFirst(s) {
			if !hasOrder {
				c.explainStopFirst(s)
			}
			continue
		}
		if !hasOrder {
			s.Update.StartFirst = true
		}
		if d.RollbackConfig == nil || d.RollbackConfig.Order == "" {
			s.Rollback.StartFirst = s.Update.StartFirst // whoever forbids an overlap in updates means rollbacks too
		}
	}
}

// exact reads a number that compose-go holds as a float32 as the decimal that was written, in billionths.
func exact(f float32) (int64, error) {
	text := strconv.FormatFloat(float64(f), 'f', -1, 32)
	if whole, frac, ok := strings.Cut(text, "."); ok && len(frac) > 9 {
		text = whole + "." + frac[:9]
	}
	v, err := manifest.ParseCPU(text)
	return int64(v), err
}

// resources merges the keys of Compose v2 with those of deploy. Where both say something else, the file is wrong.
func (c *converter) resources(in types.ServiceConfig) manifest.Resources {
	limits, reserve := &types.Resource{}, &types.Resource{}
	if in.Deploy != nil {
		if r := in.Deploy.Resources.Limits; r != nil {
			limits = r
		}
		if r := in.Deploy.Resources.Reservations; r != nil {
			reserve = r
		}
	}
	amount := func(key string, old, deploy int64, deployKey string) int64 {
		if old != 0 && deploy != 0 && old != deploy {
			c.Refuse(in.Name, key, "conflicts with deploy.resources.%s; keep one of them", deployKey)
		}
		if deploy != 0 {
			return deploy
		}
		return old
	}
	cores := func(key string, f float32) int64 {
		v, err := exact(f)
		if err != nil {
			c.Refuse(in.Name, key, "must be a number of CPUs, such as 0.5")
		}
		return v
	}
	cpu := cores("cpus", in.CPUS)
	if in.CPUQuota > 0 {
		period := cmp.Or(in.CPUPeriod, 100_000)
		if period < 1000 || period > 1_000_000 || in.CPUQuota > math.MaxInt64/1_000_000_000 {
			c.Refuse(in.Name, "cpu_period", "must be from 1000 to 1000000 microseconds")
			period = 100_000
		}
		if quota := in.CPUQuota * 1_000_000_000 / period; cpu == 0 {
			cpu = quota
		} else if cpu != quota {
			c.Refuse(in.Name, "cpu_quota", "cpus and cpu_quota are mutually exclusive; keep cpus")
		}
	}
	r := manifest.Resources{
		Memory:        manifest.Bytes(amount("mem_limit", int64(in.MemLimit), int64(limits.MemoryBytes), "limits.memory")),
		MemorySwap:    manifest.Bytes(in.MemSwapLimit),
		CPU:           manifest.CPU(amount("cpus", cpu, cores("deploy.resources.limits.cpus", limits.NanoCPUs.Value()), "limits.cpus")),
		CPUSet:        in.CPUSet,
		Pids:          amount("pids_limit", in.PidsLimit, limits.Pids, "limits.pids"),
		ReserveMemory: manifest.Bytes(amount("mem_reservation", int64(in.MemReservation), int64(reserve.MemoryBytes), "reservations.memory")),
		ReserveCPU:    manifest.CPU(cores("deploy.resources.reservations.cpus", reserve.NanoCPUs.Value())),
		ShmSize:       manifest.Bytes(in.ShmSize), OOMKillDisable: in.OomKillDisable,
	}
	if in.CPUShares < 0 || in.OomScoreAdj < -1000 || in.OomScoreAdj > 1000 || in.MemSwappiness < 0 || in.MemSwappiness > 100 {
		c.Refuse(in.Name, "deploy.resources",
			"cpu_shares (0 or more), oom_score_adj (-1000 to 1000) or mem_swappiness (0 to 100) is out of range")
		return r
	}
	r.CPUShares, r.OOMScoreAdj = uint64(in.CPUShares), int(in.OomScoreAdj)
	if c.IsWritten("services", in.Name, "mem_swappiness") {
		v := int64(in.MemSwappiness)
		r.Swappiness = &v
	}
	if in.CPUPeriod != 0 && in.CPUQuota == 0 {
		c.Notice(in.Name, "cpu_period", "cpu_period is ignored without cpu_quota; use cpus instead")
	}
	for key, set := range map[string]bool{"mem_swappiness": r.Swappiness != nil, "oom_kill_disable": r.OOMKillDisable} {
		if set {
			c.Notice(in.Name, key, "%s is ignored on nodes with cgroup v2", key)
		}
	}
	for _, g := range reserve.GenericResources {
		if spec := g.DiscreteResourceSpec; spec != nil {
			if r.Generic == nil {
				r.Generic = map[string]int64{}
			}
			r.Generic[spec.Kind] += spec.Value
		}
	}
	c.settings.ApplyResourceDefaults(c.Out, in.Name, &r)
	return r
}

// environment merges the env files with the variables of the service, which win.
func (c *converter) environment(in types.ServiceConfig) (env map[string]string, unset []string) {
	env = map[string]string{}
	for _, f := range in.EnvFiles {
		c.envFile(in, f, env)
	}
	for name, value := range in.Environment {
		if value == nil {
			delete(env, name)
			unset = append(unset, name)
			continue
		}
		env[name] = *value
	}
	slices.Sort(unset)
	if len(env) == 0 {
		env = nil
	}
	return env, unset
}

// labels merges the label files with the labels of the service, which win.
func (c *converter) labels(in types.ServiceConfig) map[string]string {
	out := map[string]string{}
	for _, f := range in.LabelFiles {
		pos, _ := c.Locate("services", in.Name, "label_file")
		name, inside := c.Tree.Rel(f)
		if !inside {
			c.Add(manifest.Error,
				"path-outside", pos, in.Name,
				"label_file is outside the repository; commit the file and use a relative path")
			continue
		}
		data, err := c.Tree.Read(name)
		if err != nil {
			c.Unreadable(name, err, pos)
			continue
		}
		c.LoadEnv(name, data, out, "", c.vars.Lookup, pos)
	}
	maps.Copy(out, in.Labels)
	if len(out) == 0 {
		return nil
	}
	return out
}

// links says whether the dependency on a service comes from links, which are judged by themselves.
func links(in types.ServiceConfig, name string) bool {
	return slices.ContainsFunc(in.Links, func(l string) bool { return l == name || strings.HasPrefix(l, name+":") })
}

// dependencies reads depends_on, with what links and shared namespaces imply. A service of a profile that is off counts as missing.
func (c *converter) dependencies(in types.ServiceConfig, s *manifest.Service) {
	for _, name := range sortedKeys(in.DependsOn) {
		d := in.DependsOn[name]
		if _, ok := c.project.Services[name]; !ok {
			if !d.Required {
				continue
			}
			pos, _ := c.Locate("services", in.Name, "depends_on", name)
			if off, isOff := c.project.DisabledServices[name]; isOff {
				c.Add(manifest.Error, "depends-on-unknown",
					pos, in.Name, "depends_on: service %q is disabled; enable profile %s under profiles: "+
						"in gitops.yaml, or set required: false", name, strings.Join(off.Profiles, " or "))
			} else if in.NetworkMode != types.ServicePrefix+name && !links(in, name) {
				c.Add(manifest.Error, "depends-on-unknown", pos, in.Name,
					"depends_on: unknown service %q; define it or remove the dependency", name)
			}
			continue
		}
		dep := manifest.Dependency{Service: name, Condition: manifest.Condition(d.Condition), Restart: d.Restart, Optional: !d.Required}
		switch dep.Condition {
		case "":
			dep.Condition = manifest.Started
		case manifest.Started, manifest.Healthy, manifest.Completed:
		default:
			c.Refuse(in.Name, "depends_on",
				"unknown condition %q; use service_started, service_healthy or service_completed_successfully",
				d.Condition)
		}
		s.DependsOn = append(s.DependsOn, dep)
	}
}
