# METADATA
# title: No programs of the host
# description: >-
#   A task without an image, such as a Nomad exec job, runs the node's programs from a read-only /usr. They are not
#   pinned, signed or scanned, and the task can read all that is installed there.
# custom:
#   way_out: >-
#     Use an image, or add the exemption that `gitopsctl explain baseline/host-programs` prints. It allows no other host path.
package baseline.host_programs

deny contains data.lib.finding(mount.at, "mounts[/usr]", sprintf("%s runs the host's programs.", [mount.at.container.name])) if {
	some mount in data.lib.host_binds
	data.lib.host_program(mount)
}
