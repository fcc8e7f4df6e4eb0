# METADATA
# title: Host paths are on a list
# description: >-
#   A host path can hold the data of the host or of another stack. The policy source lists the allowed directories under
#   `hostPaths:`; without that list, this rule only gives a notice.
# custom:
#   way_out: >-
#     Mount a named volume instead, or add the directory to `hostPaths:` in the policy source's policy.yaml.
package restricted.host_paths

has_list if is_array(input.config.hostPaths)

listed(mount) if strings.any_prefix_match(mount.dir, input.config.hostPaths)

deny contains data.lib.report(mount, ", which is not under hostPaths") if {
	has_list
	some mount in data.lib.host_mounts
	not listed(mount)
}

warn contains object.union(data.lib.report(mount, ", and no list limits host paths"), {"notice": true}) if {
	not has_list
	some mount in data.lib.host_mounts
}
