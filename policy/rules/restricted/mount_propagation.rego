# METADATA
# title: Mounts do not propagate to the host
# description: >-
#   With shared propagation, file systems that the container mounts also appear on the host, where they can hide files
#   and outlive the container.
# custom:
#   way_out: >-
#     Remove the option, or use `rslave` to only receive the host's mounts.
package restricted.mount_propagation

deny contains data.lib.tightened(data.lib.finding(c, sprintf("mounts[%s]", [mount.target]), message)) if {
	some c in data.lib.containers
	some mount in c.container.mounts
	mount.propagation in {"shared", "rshared"}
	message := sprintf("%s mounts %s with %s propagation.", [c.container.name, mount.source, mount.propagation])
}
