# METADATA
# title: Memory, CPU and processes are limited
# description: >-
#   A container without limits can starve the host and all other workloads on it.
# custom:
#   way_out: >-
#     Set memory and CPU with `deploy.resources.limits`, or with `defaults:` in gitops.yaml.
package restricted.limits

deny contains data.lib.finding(c, sprintf("resources.%s", [field]), sprintf("%s has no %s limit.", [c.container.name, name])) if {
	some c in data.lib.containers
	some field, name in {"memory": "memory", "cpu": "CPU"}
	not c.container.resources[field]
}

# Without a written limit there is the default one; only -1 takes it away.
deny contains data.lib.finding(c, "resources.pids", sprintf("%s disables its process limit.", [c.container.name])) if {
	some c in data.lib.containers
	c.container.resources.pids < 0
}
