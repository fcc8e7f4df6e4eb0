# METADATA
# title: No volume plugins
# description: >-
#   A volume plugin runs as root on the host and interprets `driver_opts` itself. Many can expose any host file,
#   bypassing the path checks.
# custom:
#   way_out: >-
#     Review the volume's `driver_opts`, then add the exemption that `gitopsctl explain baseline/volume-plugins` prints.
package baseline.volume_plugins

deny contains {
	"path": sprintf("volumes.%s", [volume.key]),
	"message": sprintf("volume %s uses the plugin %s.", [volume.key, volume.driver]),
} if {
	some volume in input.stack.volumes
	volume.driver != "local"
}
