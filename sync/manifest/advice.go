package manifest

import (
	"cmp"
	"regexp"
	"strings"
)

// formatKeys has a row for each Compose key that advice names, with the same setting in Kubernetes, Nomad and ECS. A
// cell is empty if the format lacks the setting, and is plain text unless it has backticks.
var formatKeys = map[string][3]string{
	"cap_add":          {"`securityContext.capabilities.add`", "`cap_add`", "`linuxParameters.capabilities.add`"},
	"devices":          {"a `hostPath` volume", "`devices`", "`linuxParameters.devices`"},
	"privileged: true": {"`securityContext.privileged`", "`privileged = true`", "`\"privileged\": true`"},
	"network_mode: host": {
		"`hostNetwork: true`", "`network_mode = \"host\"`", "`\"networkMode\": \"host\"`",
	},
	"pid: host":         {"`hostPID: true`", "`pid_mode = \"host\"`", "`\"pidMode\": \"host\"`"},
	"ipc: host":         {"`hostIPC: true`", "`ipc_mode = \"host\"`", "`\"ipcMode\": \"host\"`"},
	"userns_mode: host": {"`hostUsers: true`", "`userns_mode = \"host\"`", ""},
	"sysctls":           {"`securityContext.sysctls`", "`sysctl`", "`systemControls`"},
	"security_opt":      {"`securityContext`", "`security_opt`", "`dockerSecurityOptions`"},
	"driver_opts":       {"PersistentVolume", "", ""},
	"tmpfs":             {"an `emptyDir`", "a `mount` with `type = \"tmpfs\"`", "`linuxParameters.tmpfs`"},
	"user:":             {"`securityContext.runAsUser`", "`user`", "`user`"},
	"read_only: true": {
		"`securityContext.readOnlyRootFilesystem: true`", "`readonly_rootfs = true`", "`\"readonlyRootFilesystem\": true`",
	},
	"cap_drop: [ALL]": {
		"`securityContext.capabilities.drop: [ALL]`", "`cap_drop = [\"all\"]`",
		"`linuxParameters.capabilities.drop` to `[\"ALL\"]`",
	},
	`security_opt: ["no-new-privileges:true"]`: {
		"`securityContext.allowPrivilegeEscalation: false`", "`security_opt = [\"no-new-privileges\"]`",
		"`\"dockerSecurityOptions\": [\"no-new-privileges\"]`",
	},
	"rslave":   {"`mountPropagation: HostToContainer`", "", ""},
	"secrets:": {"a Secret", "a `template`", "`secrets`"},
	"gitopsctl secret set": {
		"`gitopsctl var set`", "`gitopsctl var set`", "`gitopsctl var set`",
	},
	"deploy.resources.limits": {
		"`resources.limits`", "`resources.memory` and `config.cpu_hard_limit`", "the task's `cpu` and `memory`",
	},
	"deploy.resources.reservations.cpus":   {"`resources.requests.cpu`", "`resources.cpu`", "`cpu`"},
	"deploy.resources.reservations.memory": {"`resources.requests.memory`", "`resources.memory`", "`memoryReservation`"},
	"concurrency: forbid":                  {"`concurrencyPolicy: Forbid`", "`prohibit_overlap = true`", ""},

	// These override the restrictions that a plan lists.
	"pids_limit: -1": {"", "`pids_limit = 10000`", ""},
	"mem_limit: 2g":  {"`resources.limits.memory: 2Gi`", "`memory = 2048`", "`\"memory\": 2048`"},
	"cpus: 2":        {"`resources.limits.cpu: 2`", "`cores = 2`", "`\"cpu\": \"2048\"`"},
	"cap_add: [NET_ADMIN]": {
		"`securityContext.capabilities.add: [NET_ADMIN]`", "`cap_add = [\"net_admin\"]`",
		"`linuxParameters.capabilities.add: [\"NET_ADMIN\"]`",
	},
	`security_opt: ["seccomp=unconfined"]`:  {"`securityContext.seccompProfile.type: Unconfined`", "", ""},
	`security_opt: ["apparmor=unconfined"]`: {"`securityContext.appArmorProfile.type: Unconfined`", "", ""},
}

var (
	formatColumns = map[string]int{"kubernetes": 0, "kustomize": 0, "helm": 0, "flux": 0, "nomad": 1, "ecs": 2}
	quotedKey     = regexp.MustCompile("`[^`]+`")
)

// Advise rewrites advice for the format of the stack's files: each Compose key in backticks becomes that format's key.
func (s *Stack) Advise(text string) string {
	column, isOther := formatColumns[s.Format]
	if !isOther {
		return text
	}
	return quotedKey.ReplaceAllStringFunc(text, func(key string) string {
		if own := formatKeys[strings.Trim(key, "`")][column]; own != "" {
			return own
		}
		return key
	})
}

// AdviseLine is like [Stack.Advise] for one line of Compose, which may end in a comment.
func (s *Stack) AdviseLine(line string) string {
	column, isOther := formatColumns[s.Format]
	if !isOther {
		return line
	}
	key, _, _ := strings.Cut(line, "  #")
	own := cmp.Or(formatKeys[key][column], "no setting in this format")
	return strings.Trim(own, "`") + line[len(key):]
}
