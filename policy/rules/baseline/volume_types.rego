# METADATA
# title: No host file systems through volume options
# description: >-
#   The local driver passes `driver_opts` to mount(8). A block device or an overlay can expose any host file, bypassing
#   the path checks. Bind volumes are checked like bind mounts; NFS, CIFS and tmpfs are allowed.
# custom:
#   way_out: >-
#     Use a plain named volume, NFS or CIFS, or mount the file system on the host and bind its directory.
package baseline.volume_types

fine := {"", "none", "bind", "tmpfs", "nfs", "nfs4", "cifs", "smb3"}

deny contains {
	"path": sprintf("volumes.%s", [volume.key]),
	"message": sprintf("volume %s mounts a host file system of type %s.", [volume.key, type]),
} if {
	some volume in input.stack.volumes
	object.get(volume, "driver", "local") == "local"
	type := lower(trim_space(object.get(volume, ["options", "type"], "")))
	not type in fine
}
