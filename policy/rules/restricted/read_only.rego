# METADATA
# title: The root file system is read-only
# description: >-
#   A read-only root file system prevents tampering with programs and ensures that persistent data is in volumes.
# custom:
#   way_out: >-
#     Set `read_only: true`, and use `tmpfs` or a volume where the program writes.
package restricted.read_only

deny contains data.lib.finding(c, "readOnly", sprintf("the root file system of %s is writable.", [c.container.name])) if {
	some c in data.lib.containers
	not c.container.readOnly
}
