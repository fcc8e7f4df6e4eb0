// Package hostpath tells the host paths that hold a program's data from those that belong to the system, and looks at
// them on a node's disk.
package hostpath

import (
	"slices"
	"strings"
)

// Format is the first log format in which host paths are backed up, and their loss is recorded.
const Format = 10

var (
	// systemTrees hold no data of applications at any depth.
	systemTrees = strings.Fields(`/proc /sys /dev /run /var/run /var/lock /tmp /var/cache /var/log /boot /bin /sbin /lib
		/lib64 /usr/bin /usr/sbin /usr/lib /usr/lib64 /usr/libexec /usr/src /usr/local/bin /usr/share/zoneinfo /usr/share/fonts
		/usr/share/ca-certificates /etc/ssl/certs /etc/pki /etc/systemd /etc/ssh /var/lib/containerd /var/lib/kubelet
		/var/lib/dbus /var/lib/docker/containers`)
	// systemPaths belong to the system, but may contain data, as /etc does in /etc/pihole.
	systemPaths = strings.Fields(`/ /etc /usr /usr/local /usr/share /var /var/lib /var/tmp /home /root /var/lib/docker
		/var/lib/docker/volumes /etc/ssl /etc/localtime /etc/timezone /etc/TZ /etc/hosts /etc/hostname /etc/resolv.conf
		/etc/passwd /etc/group /etc/shadow /etc/machine-id /etc/os-release /etc/fstab`)
)

// IsSystem reports whether a clean path belongs to the operating system, or may be deleted by it.
func IsSystem(name string) bool {
	return slices.Contains(systemPaths, name) || IsWithinAny(name, systemTrees)
}

// Inside returns the path of name relative to dir, if it is below dir. Both are clean.
func Inside(name, dir string) (rel string, ok bool) {
	rel, ok = strings.CutPrefix(name, strings.TrimSuffix(dir, "/")+"/")
	return rel, ok && rel != ""
}

// IsWithin reports whether name is dir or is below it.
func IsWithin(name, dir string) bool {
	_, isInside := Inside(name, dir)
	return isInside || name == dir
}

// IsWithinAny reports whether name is one of dirs or is below one.
func IsWithinAny(name string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return IsWithin(name, dir) })
}
