# METADATA
# title: No host namespaces
# description: >-
#   A container in the host's network, PID, IPC or user namespace can observe and disrupt services on localhost, other
#   processes and their environment, and shared memory.
# custom:
#   way_out: >-
#     Publish ports instead of `network_mode: host`, and remove `pid`, `ipc`, `uts`, `cgroup` and `userns_mode`.
package baseline.host_namespaces

ways_out := {
	"networkMode": "Publish ports instead of `network_mode: host`.",
	"pid": "Remove `pid: host`.",
	"ipc": "Remove `ipc: host`.",
	"userns": "Remove `userns_mode: host`.",
}

deny contains {
	"service": service.name,
	"path": sprintf("%s.%s", [service.name, field]),
	"message": sprintf("%s uses the host's %s namespace.", [service.name, name]),
	"way_out": ways_out[field],
} if {
	some service in input.stack.services
	some field, name in {"networkMode": "network", "pid": "PID", "ipc": "IPC", "userns": "user"}
	service[field] == "host"
}

deny contains data.lib.finding(c, field, message) if {
	some c in data.lib.containers
	some field, name in {"uts": "UTS", "cgroupNS": "cgroup"}
	c.container[field] == "host"
	message := sprintf("%s uses the host's %s namespace.", [c.container.name, name])
}

deny contains object.union(data.lib.finding(c, "builds", message), {"way_out": way_out}) if {
	some c in data.lib.containers
	some build in c.container.builds
	build.network == "host"
	message := sprintf("the build of %s uses the host's network namespace.", [c.container.name])
	way_out := "Remove `network` and `entitlements` from `build`; its own network reaches the outside."
}

# The network that Swarm calls host is the host's network namespace.
deny contains {
	"service": service.name,
	"path": sprintf("%s.networks[host]", [service.name]),
	"message": sprintf("%s joins the network called host, which is the host's network namespace.", [service.name]),
} if {
	some service in input.stack.services
	some attachment in service.networks
	attachment.network == "host"
}
