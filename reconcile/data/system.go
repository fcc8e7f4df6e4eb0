package data

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file tells the host paths that hold the data of one application from the others.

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
	commonTrees = strings.Fields(`/etc/localtime /etc/timezone /etc/TZ /usr/share/zoneinfo /etc/ssl/certs
		/usr/share/ca-certificates /etc/pki/ca-trust /etc/pki/tls/certs /lib/modules /usr/lib/modules /dev/net /dev/fuse
		/dev/null /dev/zero /dev/random /dev/urandom`)
)

// IsSystem reports whether a clean path belongs to the operating system, or may be deleted by it.
func IsSystem(name string) bool {
	return slices.Contains(systemPaths, name) || isInAny(name, systemTrees)
}

// IsOnEveryMachine reports whether a clean path serves a program equally well on any node.
func IsOnEveryMachine(name string) bool { return isInAny(name, commonTrees) }

// StaysBehind reports whether a host path stays on its node when a stack moves: it belongs to the system, or another
// stack writes to it or to a path in it.
func StaysBehind(v *state.View, stack string, vol state.Volume) bool {
	if vol.Kind != manifest.MountBind {
		return false
	}
	if IsSystem(vol.Name) {
		return true
	}
	for _, e := range v.Volumes.Below(CopyKey(vol)) {
		isOtherWriter := func(key string) bool {
			svc, _ := v.Services.Get(key)
			name := lookup.StackName(key)
			other := lookup.Stack(v, name)
			isRemovalHeld := other.Unlisted && other.Wanted.Decision == state.DecisionBlocked
			isStaying := name != stack && !other.Wanted.Removal() && !isRemovalHeld
			return isStaying && writesTo(v.ServiceSpec(svc.Value.Target), e.Value)
		}
		if IsWithin(e.Value.Name, vol.Name) && slices.ContainsFunc(ServicesUsing(v, e.Value), isOtherWriter) {
			return true
		}
	}
	return false
}

func writesTo(spec *manifest.Service, hostPath state.Volume) bool {
	return lookup.HasMount(spec, func(m manifest.Mount) bool { return m.Source == hostPath.Name && m.Local() })
}

func isInAny(name string, trees []string) bool {
	return slices.ContainsFunc(trees, func(tree string) bool {
		rest, hasPrefix := strings.CutPrefix(name, tree)
		return hasPrefix && (rest == "" || rest[0] == '/')
	})
}
