# METADATA
# title: No privileged containers
# description: >-
#   A privileged container has all capabilities, all devices and no seccomp or AppArmor profile. Compromising it
#   compromises the host.
# custom:
#   way_out: >-
#     Remove `privileged: true` and list what the program needs in `cap_add` or `devices`.
package baseline.privileged

deny contains data.lib.finding(c, "builds", sprintf("the build of %s runs privileged.", [c.container.name])) if {
	some c in data.lib.containers
	some build in c.container.builds
	build.privileged
}

deny contains data.lib.finding(c, "pid", message) if {
	some c in data.lib.containers
	name := c.container.pidFrom.container
	some other in data.lib.containers
	other.container.name == name
	other.container.privileged
	message := sprintf("%s shares the PID namespace of %s, which runs privileged.", [c.container.name, name])
}

deny contains data.lib.finding(c, "privileged", sprintf("%s runs privileged.", [c.container.name])) if {
	some c in data.lib.containers
	c.container.privileged
}
