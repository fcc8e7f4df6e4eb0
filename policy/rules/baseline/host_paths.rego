# METADATA
# title: No sensitive host paths
# description: >-
#   System and home directories hold the host's keys, programs and configuration, and the state of other containers.
#   Writing them gives control of the host, and reading them reveals its secrets. /srv, /opt, /data, /mnt and ordinary
#   subdirectories of a home directory are allowed.
# custom:
#   way_out: >-
#     Mount a named volume, a dedicated directory or a repository file instead, or add the exemption that
#     `gitopsctl explain baseline/host-paths` prints. /etc/localtime, /etc/timezone and CA certificates may be mounted read-only.
package baseline.host_paths

# These and all below them, and every parent of them.
trees := {
	"/boot/", "/dev/", "/etc/", "/proc/", "/root/", "/run/", "/sys/", "/usr/",
	"/var/lib/containerd/", "/var/lib/containers/", "/var/lib/docker/", "/var/lib/gitopsd/", "/var/lib/gitopsd-", "/var/lib/kubelet/", "/var/lib/rancher/",
	"/var/lib/dpkg/", "/var/lib/systemd/", "/var/spool/cron/",
}

harmless := {"/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom"}

read_only := {
	"/etc/hostname/", "/etc/localtime/", "/etc/os-release/", "/etc/timezone/", "/usr/lib/os-release/", "/usr/share/zoneinfo/",
	"/etc/ca-certificates/", "/etc/pki/ca-trust/", "/etc/ssl/certs/", "/usr/local/share/ca-certificates/", "/usr/share/ca-certificates/",
}

sensitive(mount) if strings.any_prefix_match(mount.dir, trees)

sensitive(mount) if strings.any_prefix_match(trees, mount.dir)

sensitive(mount) if data.lib.private(mount)

sensitive(mount) if mount.host == "/home"

# Keys lie in the home directories of people.
sensitive(mount) if regex.match(`/(\.ssh|\.gnupg|\.docker|\.aws|\.kube)/`, mount.dir)

fine(mount) if mount.host in harmless

fine(mount) if {
	mount.read_only
	strings.any_prefix_match(mount.dir, read_only)
}

deny contains data.lib.report(mount, how) if {
	some mount in data.lib.host_mounts
	sensitive(mount)
	not fine(mount)
	not data.lib.engine(mount) # told by baseline/engine-sockets
	not data.lib.host_program(mount) # told by baseline/host-programs
	how := {true: ", which is sensitive even read-only", false: ", which is sensitive"}[mount.read_only]
}

# A whole home directory contains the keys above.
deny contains data.lib.tightened(data.lib.report(mount, ", which exposes a whole home directory and its keys")) if {
	some mount in data.lib.host_mounts
	regex.match(`^(/var)?/home(/[^/]+)?$`, mount.host)
	not sensitive(mount)
}

# A data directory or a subpath that climbs out of the place it belongs to.
deny contains data.lib.finding(c, sprintf("mounts[%s]", [mount.target]), message) if {
	some c in data.lib.containers
	some mount in c.container.mounts
	mount.escapes
	message := sprintf("the source of the mount at %s escapes its data directory or volume.", [mount.target])
}
