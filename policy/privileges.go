package policy

import (
	"slices"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Workload is a task, as far as its access to a node is concerned.
type Workload struct {
	Node    string
	Stack   *manifest.Stack // for its volumes and networks
	Service *manifest.Service
}

// ExtraPrivilege names a privilege that a process in the target would have and the caller lacks, or
// returns "". The process runs as user. All containers of the target count, because they share
// namespaces, and each container of the caller that has the Docker API must hold the privilege.
func ExtraPrivilege(caller, target Workload, user string) string {
	if other := target.Service.JoinedService(); other != "" {
		return "the namespaces or volumes of service " + other
	}
	for i := range caller.Service.Containers {
		from := &caller.Service.Containers[i]
		if !slices.ContainsFunc(from.Mounts, manifest.Mount.IsDockerSocket) {
			continue
		}
		if from.User != "" && !isRootUser(from.User) && user != from.User {
			return "another user than " + from.User
		}
		held := caller.privileges(from)
		for j := range target.Service.Containers {
			to := &target.Service.Containers[j]
			if from.Runtime != "" && to.Runtime != from.Runtime {
				return "a runtime other than " + from.Runtime
			}
			for _, p := range target.privileges(to) {
				isOnNode := p.node == "" || p.node == caller.Node
				if !slices.Contains(held, p) && (!from.Privileged || !isOnNode) {
					return p.name
				}
			}
		}
	}
	return ""
}

func isRootUser(user string) bool {
	return slices.Contains([]string{"root", "0", "root:root", "0:0"}, user)
}

// privilege is one kind of access. That to a host counts only on the same node.
type privilege struct{ name, node string }

func (w Workload) privileges(c *manifest.Container) (out []privilege) {
	onHost := func(has bool, name string) {
		if has {
			out = append(out, privilege{name, w.Node})
		}
	}
	onHost(c.Privileged, "privileged mode")
	onHost(w.Service.NetworkMode == "host", "the host's network")
	onHost(w.Service.PID == "host", "the host's processes")
	onHost(w.Service.IPC == "host", "the host's IPC namespace")
	onHost(w.Service.UserNS == "host", "the host's user namespace")
	onHost(c.UTS == "host", "the host's UTS namespace")
	onHost(c.CgroupNS == "host", "the host's cgroup namespace")
	for _, name := range c.CapAdd {
		onHost(!slices.Contains(DefaultCapabilities(), name), "capability "+name)
	}
	for _, device := range c.Devices {
		onHost(true, "device "+string(manifest.Canonical(device)))
	}
	for _, name := range slices.Concat(c.CDIDevices, c.CgroupRules, c.SecurityOpt) {
		onHost(true, "the device or security option "+name[:min(len(name), maxOptionShown)]+" "+manifest.Hash(name)[:8])
	}
	for _, m := range c.Mounts {
		if name := w.hostMount(m); name != "" {
			onHost(true, "access to "+name)
			onHost(!m.ReadOnly, "write access to "+name)
			onHost(m.IsShared(), "mount propagation to "+name)
		}
	}
	for _, n := range w.Stack.Networks {
		isAttached := slices.ContainsFunc(w.Service.Networks, func(a manifest.Attachment) bool { return a.Network == n.Name })
		onHost(isAttached && n.Macvlan != nil, "the LAN of network "+n.Name)
	}
	for _, name := range DefaultCapabilities() {
		isDropped := slices.Contains(c.CapDrop, name) || slices.Contains(c.CapDrop, "ALL")
		if !isDropped || slices.Contains(c.CapAdd, name) {
			out = append(out, privilege{name: "capability " + name})
		}
	}
	if !c.NoNewPrivs {
		out = append(out, privilege{name: "the right to gain privileges through setuid programs"})
	}
	return out
}

// maxOptionShown keeps an inline seccomp profile out of messages.
const maxOptionShown = 40

// hostMount names what a mount exposes of the host, or returns "". The time zone does not count.
func (w Workload) hostMount(m manifest.Mount) string {
	isTimeZone := m.ReadOnly && (m.Source == "/etc/localtime" || m.Source == "/etc/timezone")
	hasOptions := func(v manifest.Volume) bool { return v.Name == m.Source && (len(v.Options) > 0 || v.IsPlugin()) }
	switch {
	case m.Kind == manifest.MountBind && !isTimeZone:
		return "host path " + m.Source
	case m.Kind == manifest.MountVolume && slices.ContainsFunc(w.Stack.Volumes, hasOptions):
		return "the device of volume " + m.Source
	}
	return ""
}
