package machine

import (
	"cmp"
	"net/netip"
	"path"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Use is what a service uses of its host.
type Use struct {
	// Tie names the first thing that ties the service to a machine, for messages. It is empty if nothing does.
	Tie string
	// Paths may have other files on each machine. Those of the operating system are left out.
	Paths []Path
	// Hardware lists devices and IP addresses. They favor the nodes that have them.
	Hardware []string
}

// Path is a mounted host path.
type Path struct {
	Name string
	// Key is the home key of its volume record. It is empty for a read-only bind mount and for shared storage.
	Key string
	// container and target say where it is mounted.
	container, target string
}

// IsAny reports whether the choice of a node matters to the service.
func (u *Use) IsAny() bool { return u.Tie != "" || len(u.Paths) > 0 }

// What names the first thing that the service uses.
func (u *Use) What() string {
	if u.Tie == "" && len(u.Paths) > 0 {
		return u.Paths[0].Name
	}
	return u.Tie
}

// PathNames returns the names of the paths.
func (u *Use) PathNames() (names []string) {
	for _, p := range u.Paths {
		names = append(names, p.Name)
	}
	return names
}

// UseOf returns what a service of a stack uses of its host. That is nothing for a global service, which never moves.
func UseOf(stack *manifest.Stack, spec *manifest.Service) (u Use) {
	if spec.IsGlobal() {
		return u
	}
	for i := range spec.Containers {
		c := &spec.Containers[i]
		for k := range c.Mounts {
			u.addMount(stack, c.Name, &c.Mounts[k])
		}
		for _, device := range c.Devices {
			if !data.IsOnEveryMachine(device.Source) {
				u.Tie = cmp.Or(u.Tie, device.Source)
				u.Hardware = append(u.Hardware, device.Source)
			}
		}
		if len(c.CDIDevices) > 0 {
			u.Tie = cmp.Or(u.Tie, "the device "+c.CDIDevices[0])
		}
	}
	if spec.NetworkMode == "host" {
		u.Tie = cmp.Or(u.Tie, "host networking")
	}
	for _, p := range spec.Ports {
		u.addAddress(p.HostIP)
	}
	return u
}

func (u *Use) addMount(stack *manifest.Stack, container string, m *manifest.Mount) {
	name := hostPathOf(stack, m)
	if name == "" || data.IsOnEveryMachine(name) {
		return
	}
	if !m.Shared {
		u.Tie = cmp.Or(u.Tie, name)
	}
	if data.IsSystem(name) || m.IsDockerSocket() {
		return
	}
	p := Path{Name: name, container: container, target: m.Target}
	if m.Local() {
		p.Key = data.Key(m.Kind, data.VolumeName(stack.Name, "", 0, *m))
	}
	if at := slices.IndexFunc(u.Paths, func(other Path) bool { return other.Name == name }); at >= 0 {
		u.Paths[at].Key = cmp.Or(u.Paths[at].Key, p.Key)
	} else {
		u.Paths = append(u.Paths, p)
	}
}

// hostPathOf returns the directory of a mount if its owner has chosen that, and not gitopsd.
func hostPathOf(stack *manifest.Stack, m *manifest.Mount) string {
	if m.Kind == manifest.MountData && stack.DataRoot != "" {
		return path.Join(stack.DataRoot, m.Source)
	}
	return stack.HostPathOf(m.Kind, m.Source)
}

func (u *Use) addAddress(text string) {
	if text == "" {
		return
	}
	addr, err := netip.ParseAddr(text)
	if err != nil || addr.IsUnspecified() {
		return
	}
	u.Tie = cmp.Or(u.Tie, "a port on "+text)
	if !addr.IsLoopback() && !slices.Contains(u.Hardware, text) {
		u.Hardware = append(u.Hardware, text)
	}
}

// isCompose reports whether a service comes from a Compose file. Only that reader sets ContainerFiles.
func isCompose(spec *manifest.Service) bool { return spec.ContainerFiles != "" }
