package api

import (
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// composeKeys maps the fields of a service and its containers to their keys in a Compose file. A field covers what is
// below it. Those that are not listed have the same name in both.
var composeKeys = map[string]string{
	"env": "environment", "envUnset": "environment", "mounts": "volumes", "groups": "group_add",
	"workingDir": "working_dir", "containerName": "container_name", "pullPolicy": "pull_policy", "builds": "build",
	"postStart": "post_start", "preStop": "pre_stop", "volumesFrom": "volumes_from", "cgroupNS": "cgroup",
	"blockIO": "blkio_config", "stopSignal": "stop_signal", "stopGrace": "stop_grace_period", "readOnly": "read_only",
	"capAdd": "cap_add", "capDrop": "cap_drop", "securityOpt": "security_opt", "noNewPrivs": "security_opt",
	"cgroupRules": "device_cgroup_rules", "cdiDevices": "devices", "stdinOpen": "stdin_open",
	"networkMode": "network_mode", "extraHosts": "extra_hosts", "userns": "userns_mode", "dependsOn": "depends_on",
	"checks": "x-gitops.checks", "appProtocols": "ports.app_protocol",
	"dns.servers": "dns", "dns.search": "dns_search", "dns.options": "dns_opt",
	"logging.maxSize": "logging.options.max-size", "logging.maxFile": "logging.options.max-file",

	"health": "healthcheck", "health.disabled": "healthcheck.disable",
	"health.startPeriod": "healthcheck.start_period", "health.startInterval": "healthcheck.start_interval",

	"resources": "deploy.resources", "resources.memory": "mem_limit", "resources.memorySwap": "memswap_limit",
	"resources.cpu": "cpus", "resources.cpuShares": "cpu_shares", "resources.cpuset": "cpuset",
	"resources.pids": "pids_limit", "resources.reserveMemory": "mem_reservation", "resources.shmSize": "shm_size",
	"resources.reserveCPU": "deploy.resources.reservations.cpus", "resources.oomScoreAdj": "oom_score_adj",
	"resources.generic":        "deploy.resources.reservations.generic_resources",
	"resources.oomKillDisable": "oom_kill_disable", "resources.swappiness": "mem_swappiness",

	"mode": "deploy.mode", "replicas": "deploy.replicas", "endpoint": "deploy.endpoint_mode",
	"restart": "deploy.restart_policy", "restart.condition": "restart",
	"restart.maxAttempts": "deploy.restart_policy.max_attempts",
	"update":              "deploy.update_config", "update.failureAction": "deploy.update_config.failure_action",
	"update.maxFailures": "deploy.update_config.max_failure_ratio", "update.deadline": "x-gitops.progressDeadline",
	"update.startFirst": "deploy.update_config.order (start-first)",
	"rollback":          "deploy.rollback_config", "rollback.failureAction": "deploy.rollback_config.failure_action",
	"rollback.maxFailures": "deploy.rollback_config.max_failure_ratio", "rollback.deadline": "x-gitops.progressDeadline",
	"rollback.startFirst": "deploy.rollback_config.order (start-first)",
	"placement":           "x-gitops.placement", "placement.constraints": "deploy.placement.constraints",
	"placement.spread":     "deploy.placement.preferences",
	"placement.maxPerNode": "deploy.placement.max_replicas_per_node",

	"routes": "x-gitops.route", "probe": "x-gitops.probe", "readiness": "x-gitops.readiness", "allow": "x-gitops.allow",
	"canary": "x-gitops.rollout.canary.steps", "blueGreen": "x-gitops.rollout.blueGreen", "drain": "x-gitops.drain",
	"rolloutDeadline": "x-gitops.rollout.deadline", "disruption": "x-gitops.disruption", "jobLimit": "x-gitops.job",
	"exclusive": "x-gitops.exclusive", "disconnect": "x-gitops.disconnect", "stateful": "x-gitops.stateful",
	"partition": "x-gitops.stateful.partition", "autoscale": "x-gitops.autoscale", "sleep": "x-gitops.scaleToZero",
	"schedule": "x-gitops.schedule", "backup": "x-gitops.backup", "standby": "x-gitops.standby",
	"shareData": "x-gitops.shareData", "srv": "x-gitops.srv", "templates": "x-gitops.templates",
	"dynamicPorts": "x-gitops.dynamicPorts", "containerFiles": "x-gitops.keepFiles",
}

var (
	containerField = regexp.MustCompile(`^containers\[([^\]]+)\]\.?`)
	canaryKeys     = strings.NewReplacer("].weight", "].setWeight", "].replicas", "].setReplicas", "].promote", "].pause")
	leadingFields  = regexp.MustCompile(`^(\w+)(\.\w+)?`)
)

// ComposeKey returns the key in a Compose file for the path of a service's field, such as healthcheck.test[3] for
// containers[web].health.test[3]. The key of a service that is joined to it starts with services.NAME.
func ComposeKey(service, path string) string {
	if strings.HasPrefix(path, "canary[") {
		path = canaryKeys.Replace(path)
	}
	prefix := ""
	if m := containerField.FindStringSubmatch(path); m != nil {
		if path = path[len(m[0]):]; m[1] != service || path == "" {
			prefix = "services." + m[1] + "."
		}
	}
	if m := leadingFields.FindStringSubmatch(path); m != nil {
		for _, field := range m[:2] { // the longer one first
			if key, ok := composeKeys[field]; ok {
				return prefix + key + path[len(field):]
			}
		}
	}
	return strings.TrimSuffix(prefix+path, ".")
}

// RunsCompose reports whether the services of a stack come from Compose files. A release does not record its format,
// but only Compose keeps data in the VOLUME paths of an image.
func RunsCompose(v *state.View, stack string) bool {
	for _, e := range v.Services.Below(stack + "/") {
		if spec := v.Specs.Ref(e.Value.Target); spec != nil {
			return !spec.Value.Service.Main().ScratchVolumes
		}
	}
	return false
}
