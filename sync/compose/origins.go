package compose

import (
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// originKeys maps the fields that policy and plans point at to their keys in a Compose service.
var originKeys = [][2]string{
	{"image", "image"}, {"platform", "platform"}, {"user", "user"}, {"groups", "group_add"},
	{"privileged", "privileged"}, {"readOnly", "read_only"}, {"capAdd", "cap_add"}, {"capDrop", "cap_drop"},
	{"securityOpt", "security_opt"}, {"noNewPrivs", "security_opt"}, {"devices", "devices"},
	{"cgroupRules", "device_cgroup_rules"}, {"ulimits", "ulimits"}, {"networkMode", "network_mode"}, {"pid", "pid"},
	{"ipc", "ipc"}, {"userns", "userns_mode"}, {"ports", "ports"}, {"networks", "networks"}, {"env", "environment"},
	{"labels", "labels"}, {"mounts", "volumes"}, {"secrets", "secrets"}, {"health", "healthcheck"},
	{"probe", "x-gitops.probe"}, {"exclusive", "x-gitops.exclusive"}, {"disconnect", "x-gitops.disconnect"},
	{"canary", "x-gitops.rollout"}, {"blueGreen", "x-gitops.rollout"}, {"rolloutDeadline", "x-gitops.rollout"},
	{"checks", "x-gitops.checks"}, {"appProtocols", "ports"},
	{"schedule", "x-gitops.schedule"}, {"jobLimit", "x-gitops.job"}, {"stateful", "x-gitops.stateful"},
	{"standby", "x-gitops.standby"},
	{"partition", "x-gitops.stateful.partition"}, {"autoscale", "x-gitops.autoscale"},
	{"placement", "x-gitops.placement"}, {"command", "command"}, {"entrypoint", "entrypoint"},
	{"dependsOn", "depends_on"}, {"restart", "deploy.restart_policy"}, {"restart", "restart"},
	{"update", "deploy.update_config"}, {"rollback", "deploy.rollback_config"}, {"replicas", "scale"},
	{"replicas", "deploy.replicas"}, {"mode", "deploy.mode"}, {"placement", "deploy.placement"},
	{"sysctls", "sysctls"}, {"hostname", "hostname"}, {"logging", "logging"}, {"extraHosts", "extra_hosts"},
	{"dns", "dns"}, {"stopGrace", "stop_grace_period"}, {"containerName", "container_name"},
	{"resources", "deploy.resources"}, {"resources.memory", "mem_limit"},
	{"resources.memory", "deploy.resources.limits.memory"}, {"resources.cpu", "cpus"},
	{"resources.cpu", "deploy.resources.limits.cpus"}, {"resources.pids", "pids_limit"},
	{"resources.pids", "deploy.resources.limits.pids"}, {"resources.oomScoreAdj", "oom_score_adj"},
	{"resources.oomKillDisable", "oom_kill_disable"},
}

// recordOrigins records the positions of a service's fields.
func (c *converter) recordOrigins(in types.ServiceConfig) {
	c.recordOrigin(in.Name, "services", in.Name)
	for _, f := range originKeys {
		c.recordOrigin(in.Name+"."+f[0], append([]string{"services", in.Name}, strings.Split(f[1], ".")...)...)
	}
	for name := range in.Environment {
		c.recordOrigin(in.Name+".env."+name, "services", in.Name, "environment", name)
	}
	for name := range in.Labels {
		c.recordOrigin(in.Name+".labels."+name, "services", in.Name, "labels", name)
	}
}

// recordOrigin records the position of a field of the manifest, if the files contain the path.
func (c *converter) recordOrigin(field string, parts ...string) {
	if pos, whole := c.Locate(parts...); whole {
		c.Out.Origins[field] = pos
	}
}
