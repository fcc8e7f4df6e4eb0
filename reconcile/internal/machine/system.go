package machine

import (
	"slices"
	"strings"
)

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
	// commonTrees serve a program equally well on every machine.
	commonTrees = strings.Fields(`/etc/localtime /etc/timezone /etc/TZ /usr/share/zoneinfo /etc/ssl/certs
		/usr/share/ca-certificates /etc/pki/ca-trust /etc/pki/tls/certs /lib/modules /usr/lib/modules /dev/net /dev/fuse
		/dev/null /dev/zero /dev/random /dev/urandom`)
)

// IsSystem reports whether a clean path belongs to the operating system, or may be deleted by it.
func IsSystem(name string) bool {
	return slices.Contains(systemPaths, name) || isInAny(name, systemTrees)
}

func isInAny(name string, trees []string) bool {
	return slices.ContainsFunc(trees, func(tree string) bool {
		rest, hasPrefix := strings.CutPrefix(name, tree)
		return hasPrefix && (rest == "" || rest[0] == '/')
	})
}
