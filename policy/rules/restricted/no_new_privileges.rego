# METADATA
# title: No privilege escalation
# description: >-
#   Without no-new-privileges, a setuid program in the image, such as su or sudo, lets a user become root.
# custom:
#   way_out: >-
#     Set `security_opt: ["no-new-privileges:true"]`.
package restricted.no_new_privileges

deny contains data.lib.finding(c, "noNewPrivs", sprintf("%s allows privilege escalation.", [c.container.name])) if {
	some c in data.lib.containers
	not c.container.noNewPrivs
}
