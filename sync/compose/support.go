package compose

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// verdict is what becomes of a Compose key.
type verdict int

const (
	works   verdict = iota // honoured, as far as the note says
	idle                   // read, without effect: a notice
	refused                // the stack does not render
)

func (v verdict) String() string { return [...]string{"yes", "no effect", "refused"}[v] }

// support is the answer to one attribute path of the Compose specification.
type support struct {
	path    string // as compose-go writes paths: `*` is any key, `[]` any element
	verdict verdict
	// keys are what may stand below the path, divided by spaces. A key that is not here, nor has an entry of its own, is refused:
	// a newer compose-go that reads more keys changes nothing by itself.
	keys string
	note string // for works: the extent; for idle and refused: a sentence and the way out
}

const blockKeys = "weight weight_device weight_device.[].path weight_device.[].weight " +
	"device_read_bps device_read_bps.[].path device_read_bps.[].rate " +
	"device_write_bps device_write_bps.[].path device_write_bps.[].rate " +
	"device_read_iops device_read_iops.[].path device_read_iops.[].rate " +
	"device_write_iops device_write_iops.[].path device_write_iops.[].rate"

// supportTable answers for every attribute of the specification. A test compares it with compose-go's list.
var supportTable = []support{
	{"name", works, "", "the stack's name"},
	{"version", works, "", "obsolete and ignored, as in Docker Compose"},
	{"include", works, "[].path [].project_directory [].env_file", "files in the same repository"},
	{"jobs", refused, "", "use a service with deploy.mode: replicated-job"},
	{"models", refused, "", "models need Docker Model Runner; run the model server as a service"},

	{"services", works, "*", ""},
	{"services.*.annotations", idle, "", "OCI annotations are not set, and only policy reads them; use labels"},
	{"services.*.attach", idle, "", "it only affects the output of `docker compose up`; use `gitopsctl logs`"},
	{"services.*.blkio_config", works, blockKeys, "weights need a disk scheduler that supports them"},
	{"services.*.build", works, buildKeys, "with BuildKit; beside image, if that cannot be pulled or with pull_policy: build"},
	{"services.*.cap_add", works, "", ""},
	{"services.*.cap_drop", works, "", ""},
	{"services.*.cgroup", works, "", "private, or host subject to policy"},
	{"services.*.cgroup_parent", idle, "", "containers always run in the agent's cgroups"},
	{"services.*.command", works, "", ""},
	{"services.*.configs", works, "[].source [].target [].uid [].gid [].mode", ""},
	{"services.*.container_name", works, "", "an additional DNS name on the service's networks"},
	{"services.*.cpu_count", idle, "", "Windows only; use cpus"},
	{"services.*.cpu_percent", idle, "", "Windows only; use cpus"},
	{"services.*.cpu_period", works, "", "converted to a CPU limit together with cpu_quota"},
	{"services.*.cpu_quota", works, "", "converted to a CPU limit"},
	{"services.*.cpu_rt_period", refused, "", "real-time scheduling is unavailable; remove the key"},
	{"services.*.cpu_rt_runtime", refused, "", "real-time scheduling is unavailable; remove the key"},
	{"services.*.cpu_shares", works, "", ""},
	{"services.*.cpus", works, "", ""},
	{"services.*.cpuset", works, "", ""},
	{"services.*.credential_spec", refused, "", "Windows only; remove the key"},
	{"services.*.depends_on", works, "* *.condition *.required *.restart",
		"all conditions; restart: true restarts the service after each rollout of the dependency"},
	{"services.*.deploy", works, "", ""},
	{"services.*.deploy.endpoint_mode", works, "", "vip (default) or dnsrr"},
	{"services.*.deploy.labels", works, "*", "stored with the service"},
	{"services.*.deploy.mode", works, "", "replicated, global, replicated-job, global-job"},
	{"services.*.deploy.placement", works, "constraints preferences preferences.[].spread max_replicas_per_node", "as in Swarm"},
	{"services.*.deploy.replicas", works, "", ""},
	{"services.*.deploy.resources", works, "limits limits.cpus limits.memory limits.pids reservations reservations.cpus reservations.memory " +
		"reservations.generic_resources reservations.generic_resources.[].discrete_resource_spec " +
		"reservations.generic_resources.[].discrete_resource_spec.kind reservations.generic_resources.[].discrete_resource_spec.value",
		"the scheduler counts reservations, including generic_resources"},
	{"services.*.deploy.resources.reservations.devices", works, deviceRequestKeys,
		"GPUs through CDI; the scheduler does not count them"},
	{"services.*.deploy.restart_policy", works, "condition delay max_attempts window", "delay is the base of an exponential backoff"},
	{"services.*.deploy.rollback_config", works, "parallelism delay failure_action monitor max_failure_ratio order", ""},
	{"services.*.deploy.update_config", works, "parallelism delay failure_action monitor max_failure_ratio order",
		"failure_action defaults to rollback, " +
			"or to pause without a stable revision or after a new image ran on local data or its database"},
	{"services.*.develop", idle, "", "it only affects `docker compose watch`"},
	{"services.*.device_cgroup_rules", works, "", ""},
	{"services.*.devices", works, "[].source [].target [].permissions", "host device files and CDI names"},
	{"services.*.dns", works, "", ""},
	{"services.*.dns_opt", works, "", ""},
	{"services.*.dns_search", works, "", ""},
	{"services.*.domainname", works, "", ""},
	{"services.*.entrypoint", works, "", "resets the image's command, as in Docker"},
	{"services.*.env_file", works, "[].path [].required [].format", ""},
	{"services.*.environment", works, "*", ""},
	{"services.*.expose", works, "", "shown by the Docker API; services on a network can reach all of each other's ports"},
	{"services.*.extends", works, "file service", ""},
	{"services.*.external_links", works, "", "without an alias, on a network that both stacks share"},
	{"services.*.extra_hosts", works, "*", ""},
	{"services.*.gpus", works, deviceRequestKeys, "through CDI"},
	{"services.*.group_add", works, "", ""},
	{"services.*.healthcheck", works, "test interval timeout retries start_period start_interval disable", ""},
	{"services.*.hostname", works, "", ""},
	{"services.*.image", works, "", ""},
	{"services.*.init", works, "", ""},
	{"services.*.ipc", works, "", "host, private, shareable, none, service:NAME"},
	{"services.*.isolation", idle, "", "Windows only"},
	{"services.*.label_file", works, "", ""},
	{"services.*.labels", works, "*", "stored with the service"},
	{"services.*.links", works, "", "adds an alias and a start dependency"},
	{"services.*.logging", works, "driver options options.*",
		"json-file, local, none, syslog, journald and loki; see the logging guide for their options"},
	{"services.*.mac_address", works, "", ""},
	{"services.*.mem_limit", works, "", ""},
	{"services.*.mem_reservation", works, "", ""},
	{"services.*.mem_swappiness", works, "", "cgroup v1 only"},
	{"services.*.memswap_limit", works, "", ""},
	{"services.*.models", refused, "", "models need Docker Model Runner; run the model server as a service"},
	{"services.*.network_mode", works, "", "host, none, service:NAME, container:NAME of the same stack"},
	{"services.*.networks", works, "* *.aliases *.gw_priority *.ipv4_address *.mac_address *.priority *.use_service_name_alias", ""},
	{"services.*.networks.*.driver_opts", works, "*", "see [network driver options](#network-driver-options)"},
	{"services.*.networks.*.interface_name", works, "", ""},
	{"services.*.networks.*.ipv6_address", works, "", "for one replica"},
	{"services.*.networks.*.link_local_ips", works, "", "they reach tasks on the same node"},
	{"services.*.oom_kill_disable", works, "", "cgroup v1 only"},
	{"services.*.oom_score_adj", works, "", ""},
	{"services.*.pid", works, "", "host, service:NAME"},
	{"services.*.pids_limit", works, "", "default 4096"},
	{"services.*.platform", works, "", ""},
	{"services.*.ports", works, "[].target [].published [].host_ip [].protocol [].mode [].name [].app_protocol",
		"short and long syntax and ranges; published on every node unless mode is host or host_ip is set; " +
			"a host range for one port publishes its first port; name is informational; app_protocol says whether deployments request the port"},
	{"services.*.post_start", works, hookKeys, "with the container's capabilities; a failure on fresh files kills the container"},
	{"services.*.pre_start", works, "[].per_replica",
		"for one replica; a step shares the service's network and namespaces; see [lifecycle hooks](containers.md#lifecycle-hooks)"},
	{"services.*.pre_stop", works, hookKeys, "with the container's capabilities; limited by stop_grace_period"},
	{"services.*.privileged", works, "", "subject to policy"},
	{"services.*.profiles", works, "", "enabled by `profiles:` in gitops.yaml or `COMPOSE_PROFILES` in .env"},
	{"services.*.provider", refused, "", "providers run programs outside containers; remove the key"},
	{"services.*.pull_policy", works, "", "always, missing, never, build; daily, weekly, every_DURATION and refresh act as always"},
	{"services.*.pull_refresh_after", idle, "",
		"images are not refreshed by age; change the tag or run `gitopsctl refresh`"},
	{"services.*.read_only", works, "", ""},
	{"services.*.restart", works, "", "default: on-failure, or no for a schedule and a job under depends_on"},
	{"services.*.runtime", works, "", "runc, nvidia (through CDI), or a containerd shim such as io.containerd.runsc.v1"},
	{"services.*.scale", works, "", ""},
	{"services.*.secrets", works, "[].source [].target [].uid [].gid [].mode", "on a tmpfs"},
	{"services.*.security_opt", works, "",
		"no-new-privileges, seccomp (unconfined or a repository file), apparmor, systempaths"},
	{"services.*.shm_size", works, "", ""},
	{"services.*.stdin_open", works, "", ""},
	{"services.*.stop_grace_period", works, "", ""},
	{"services.*.stop_signal", works, "", ""},
	{"services.*.storage_opt", idle, "", "the size of the writable layer is not limited"},
	{"services.*.sysctls", works, "*", "`net.*`, `fs.mqueue.*` and IPC parameters"},
	{"services.*.tmpfs", works, "", ""},
	{"services.*.tty", works, "", ""},
	{"services.*.ulimits", works, "* *.soft *.hard", ""},
	{"services.*.umask", works, "", ""},
	{"services.*.use_api_socket", refused, "", "remove the key; mount /var/run/docker.sock for a read-only Docker API"},
	{"services.*.user", works, "", ""},
	{"services.*.userns_mode", works, "", "host, which is the default"},
	{"services.*.uts", works, "", "host, subject to policy"},
	{"services.*.volumes", works, "[].type [].source [].target [].read_only [].bind [].bind.create_host_path [].bind.propagation [].bind.recursive " +
		"[].volume [].volume.nocopy [].volume.subpath [].tmpfs [].tmpfs.size [].tmpfs.mode",
		"named and anonymous volumes, tmpfs, host paths and repository files"},
	{"services.*.volumes.[].bind.selinux", works, "", "z and Z"},
	{"services.*.volumes.[].consistency", idle, "", "it only affects Docker Desktop on macOS"},
	{"services.*.volumes.[].image", refused, "", "copy the files into the service's own image instead"},
	{"services.*.volumes.[].volume.labels", idle, "", "set labels on the top-level volume instead"},
	{"services.*.volumes_from", works, "", "services of the same stack"},
	{"services.*.working_dir", works, "", ""},

	{"networks", works, "*", ""},
	{"networks.*.attachable", works, "", "always true; other stacks join with external: true"},
	{"networks.*.driver", works, "", "bridge, overlay, macvlan (with driver_opts)"},
	{"networks.*.driver_opts", works, "*", "see [network driver options](#network-driver-options)"},
	{"networks.*.enable_ipv4", works, "", "true"},
	{"networks.*.enable_ipv6", works, "", "not on macvlan networks"},
	{"networks.*.external", works, "name", "shared with other stacks"},
	{"networks.*.internal", works, "", ""},
	{"networks.*.ipam", works, "driver config config.[].subnet config.[].gateway", "one IPv4 subnet and one private IPv6 subnet"},
	{"networks.*.ipam.config.[].aux_addresses", works, "*", "IPv4"},
	{"networks.*.ipam.config.[].ip_range", works, "", "IPv4"},
	{"networks.*.ipam.options", idle, "", "Docker IPAM driver options do not apply"},
	{"networks.*.labels", works, "*", ""},
	{"networks.*.name", works, "", ""},

	{"volumes", works, "*", ""},
	{"volumes.*.driver", works, "", "local, or a plugin listed under volumePlugins in gitops.yaml; others wait for approval, and are then local"},
	{"volumes.*.driver_opts", works, "*", "NFS, CIFS, tmpfs and bind options of the local driver; a bind needs an absolute device, without $PWD"},
	{"volumes.*.external", works, "name", ""},
	{"volumes.*.labels", works, "*", ""},
	{"volumes.*.name", works, "", ""},

	{"secrets", works, "*", ""},
	{"secrets.*.driver", refused, "", "use file, environment, or external: true with `gitopsctl secret set`"},
	{"secrets.*.driver_opts", refused, "", "use file, environment, or external: true with `gitopsctl secret set`"},
	{"secrets.*.environment", works, "", "a variable from .env, gitops.yaml or --var"},
	{"secrets.*.external", works, "name", "set with `gitopsctl secret set`"},
	{"secrets.*.file", works, "", "a repository file"},
	{"secrets.*.labels", idle, "", "secrets have no labels"},
	{"secrets.*.name", works, "", ""},
	{"secrets.*.template_driver", refused, "", "secrets are not templated; remove the key"},

	{"configs", works, "*", ""},
	{"configs.*.content", works, "", ""},
	{"configs.*.environment", works, "", ""},
	{"configs.*.external", works, "name", "set with `gitopsctl secret set config.NAME`"},
	{"configs.*.file", works, "", "a repository file"},
	{"configs.*.labels", idle, "", "configs have no labels"},
	{"configs.*.name", works, "", ""},
	{"configs.*.template_driver", refused, "", "use content with ${VARIABLES} instead"},
}

// accepted lists the paths that need no word: all that the table says works.
var accepted = sync.OnceValue(func() []tree.Path {
	var out []tree.Path
	for _, s := range supportTable {
		if s.verdict != works {
			continue
		}
		out = append(out, tree.Path(s.path))
		for _, k := range strings.Fields(s.keys) {
			out = append(out, tree.Path(s.path+"."+k))
		}
	}
	for _, p := range out { // a step of pre_start has the keys of a service's container
		if rest, ok := strings.CutPrefix(string(p), "services.*."); ok {
			if key, _, _ := strings.Cut(rest, "."); slices.Contains(types.ContainerSpecAttributes, key) {
				out = append(out, tree.Path(stepPath+"."+rest))
			}
		}
	}
	return out
})

// answer finds what the table says of a path that is not accepted.
func answer(p tree.Path) support {
	p = tree.NewPath(asServiceKeys(p.Parts())...)
	for _, s := range supportTable {
		if s.verdict != works && p.Matches(tree.Path(s.path)) {
			return s
		}
	}
	return support{path: string(p), verdict: refused, note: "remove it, or move it under a key that starts with x-"}
}

// finding turns an attribute that is not accepted into a Problem without a place.
func (s support) finding(key string) manifest.Problem {
	if s.verdict == idle {
		return manifest.Problem{Severity: manifest.Notice,
			Rule: "key-no-effect", Message: fmt.Sprintf("%s is ignored: %s", key, s.note)}
	}
	return manifest.Problem{Severity: manifest.Error, Rule: "key-refused",
		Message: fmt.Sprintf("%s is not supported: %s", key, s.note)}
}

// SupportTable is the manual's table of Compose keys, in Markdown: every key with what becomes of it here.
func SupportTable() string {
	var b strings.Builder
	b.WriteString("| Key | Supported | Notes |\n|---|---|---|\n")
	for _, s := range supportTable {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", s.key(), s.verdict, s.note)
	}
	fmt.Fprintf(&b, "| `x-gitops` | yes | on a service: %s; at the top level: %s |\n",
		strings.Join(yamlfile.Keys(reflect.TypeFor[extension.Service]()), ", "), strings.Join(yamlfile.Keys(reflect.TypeFor[extension.Stack]()), ", "))
	b.WriteString("| `x-*` | yes | free for your own use |\n")
	return b.String()
}

// key returns the path as the reference writes it.
func (s support) key() string {
	return strings.NewReplacer(".*", "", ".[]", "").Replace(strings.TrimPrefix(s.path, "services.*."))
}
