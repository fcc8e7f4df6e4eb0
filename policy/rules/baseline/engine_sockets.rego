# METADATA
# title: No container engine sockets
# description: >-
#   Access to an engine's socket is equivalent to root on the host, because it can start a privileged container. A
#   read-only mount does not prevent using the socket.
# custom:
#   way_out: >-
#     Mount /var/run/docker.sock to get gitopsd's read-only Docker API; where the host's socket is permitted, also set
#     `dockerAPI: read` in policy.yaml. To reach another engine on the host, add an exemption in the policy source.
package baseline.engine_sockets

deny contains object.union(data.lib.report(mount, concat("", [", which ", why])), hint(mount)) if {
	some mount in data.lib.host_mounts
	why := data.lib.engine(mount)
}

# A parent directory is usually mounted for other reasons than the sockets in it.
hint(mount) := {"way_out": parent_hint} if {
	mount.host in {"/", "/run"}
} else := {}

parent_hint := concat(" ", [
	"Mount only the directories that are needed. If the service needs all of it, as a host metrics exporter does,",
	"add an exemption to exemptions.yaml in the policy source.",
])
