# METADATA
# title: No capabilities beyond Docker's default
# description: >-
#   Docker's default capabilities are enough for ordinary programs. Others, such as SYS_ADMIN, SYS_MODULE, SYS_PTRACE
#   and NET_ADMIN, grant privileges that reach beyond the container.
# custom:
#   way_out: >-
#     Remove it from `cap_add`, or add the exemption that `gitopsctl explain baseline/capabilities` prints.
package baseline.capabilities

deny contains data.lib.finding(c, sprintf("capAdd[%d]", [i]), sprintf("%s adds the capability %s.", [c.container.name, name])) if {
	some c in data.lib.containers
	some i, written in c.container.capAdd
	name := trim_prefix(upper(written), "CAP_")
	not name in input.config.defaultCapabilities
}
