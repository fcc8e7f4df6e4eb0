package api

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// composeKeys maps the fields of a service and its containers to their keys in a Compose file. A field covers what is
// below it. Those that are not listed have the same name in both.
var composeKeys = map[string]string{
	"env": "environment", "envUnset": "environment", "mounts": "volumes", "groups": "group_add",
	"workingDir": "working_dir", "containerName": "container_name", "pullPolicy": "pull_policy", "builds": "build",
	"preStart": "pre_start", "postStart": "post_start", "preStop": "pre_stop",
	"volumesFrom": "volumes_from", "cgroupNS": "cgroup",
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
	"update.startFirst": "deploy.update_config.order",
	"rollback":          "deploy.rollback_config", "rollback.failureAction": "deploy.rollback_config.failure_action",
	"rollback.maxFailures": "deploy.rollback_config.max_failure_ratio", "rollback.deadline": "x-gitops.progressDeadline",
	"rollback.startFirst": "deploy.rollback_config.order",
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

	"nested": "volumes", "pidFrom": "pid", "ipcFrom": "ipc", "sharesIPC": "ipc", "initContainer": "x-gitops.init",
	"reloadSignal": "x-gitops.reload", "reloadCheck": "x-gitops.reloadCheck", "identity": "identityTokens",
	"placement.pack": "x-gitops.placement", "placement.priority": "x-gitops.priority",
	"placement.preempt": "x-gitops.preempt", "placement.rebalance": "x-gitops.rebalance",
	"placement.affinity": "x-gitops.affinity", "placement.antiAffinity": "x-gitops.antiAffinity",
	"ignoredHosts": "x-gitops.ignoreHosts", "ignoresAnswers": "x-gitops.rollout.checkAnswers",
	"skipsCheckpoints": "x-gitops.rollout.checkpoint", "skipsPolling": "x-gitops.rollout.pollSites",
	"keepUnhealthy": "x-gitops.restartUnhealthy", "restartUnhealthy": "x-gitops.restartUnhealthy",
	"rollsBackAlone": "x-gitops.rollback", "refusesOnUpdate": "x-gitops.waitOnUpdate", "tagCommit": "image (commit of its Git tag)",
}

// stackKeys is like composeKeys for the settings of a stack, which have the same keys in every format.
var stackKeys = map[string]string{"rollbackStack": "rollback", "pruneOff": "prune", "suspended": "suspend"}

// nestedKeys has the parts of a path below a list that differ from their keys.
var nestedKeys = map[string][][2]string{
	"canary": {{"].weight", "].setWeight"}, {"].replicas", "].setReplicas"}, {"].promote", "].pause"}},
	"routes": {{"].filters", "]"}, {"].h2c", "].protocol"}, {"].https", "].protocol"}, {"].tls.mode", "].tls"}},
}

// flagValues has what is written for a Boolean field if it is true, and if it is not, by the last name of its path.
var flagValues = map[string][2]string{
	"ignoresAnswers": {"false", "true"}, "skipsCheckpoints": {"false", "true"}, "skipsPolling": {"false", "true"},
	"keepUnhealthy": {"false"}, "rollsBackAlone": {"service"}, "startFirst": {"start-first", "stop-first"},
	"noNewPrivs": {"no-new-privileges"}, "pack": {"binpack", "spread"}, "h2c": {"h2c"}, "https": {"https"},
	"rollbackStack": {"stack"}, "pruneOff": {"false", "true"}, "approval": {"required"}, "refusesOnUpdate": {"false", "true"},
}

var (
	containerField = regexp.MustCompile(`^containers\[([^\]]+)\]\.?`)
	leadingFields  = regexp.MustCompile(`^(\w+)(\.\w+)?`)
)

// ComposeKey returns the key in a Compose file for the path of a service's field, such as healthcheck.test[3] for
// containers[web].health.test[3]. The key of a service that is joined to it starts with services.NAME.
func ComposeKey(service, path string) string {
	list, _, _ := strings.Cut(path, "[")
	for _, part := range nestedKeys[list] {
		path = strings.Replace(path, part[0], part[1], 1)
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

// AsWritten returns a changed field with the key and the Boolean values that users write. service is empty for a setting
// of the stack. Formats other than Compose share only the keys of a rollout.
func AsWritten(c manifest.Change, service string, isCompose bool) manifest.Change {
	key := ComposeKey(service, c.Path)
	switch extension, isExtension := strings.CutPrefix(key, "x-gitops.rollout."); {
	case service == "":
		key = cmp.Or(stackKeys[c.Path], c.Path)
	case !isCompose && isExtension:
		key = extension
	case !isCompose:
		return c
	}
	values, isFlag := flagValues[c.Path[strings.LastIndex(c.Path, ".")+1:]]
	switch {
	case isFlag && c.New == "true":
		c.Old, c.New = values[1], values[0]
	case isFlag && c.Old == "true":
		c.Old, c.New = values[0], values[1]
	}
	c.Path = key
	return c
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
