package compose

import (
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// namesContainer reports whether a pid or ipc value refers to another container.
func namesContainer(mode string) bool {
	return strings.HasPrefix(mode, types.ServicePrefix) || strings.HasPrefix(mode, types.ContainerPrefix)
}

// sharing resolves volumes_from, and pid and ipc values that name another container.
type sharing struct {
	*converter
	parts map[string]*part
	done  map[string]bool // false while a service is being resolved
}

func (c *converter) resolveSharing(parts map[string]*part) {
	s := sharing{c, parts, map[string]bool{}}
	for _, name := range sortedKeys(parts) {
		s.resolve(parts[name])
	}
}

func (s *sharing) resolve(p *part) {
	if s.done[p.compose.Name] {
		return
	}
	s.done[p.compose.Name] = false
	s.sharePID(p)
	s.shareIPC(p)
	for _, value := range slices.Backward(p.compose.VolumesFrom) { // the last one wins a target
		s.shareVolumes(p, value)
	}
	s.done[p.compose.Name] = true
}

// find returns the resolved service that a value names and makes p depend on it. It returns nil
// after reporting an error.
func (s *sharing) find(p *part, key, value string) *part {
	name := strings.TrimPrefix(value, types.ServicePrefix)
	if container, ok := strings.CutPrefix(value, types.ContainerPrefix); ok {
		name = s.byContainerName(container)
	}
	other := s.parts[name]
	if done, started := s.done[name]; other == nil || (started && !done) {
		s.Refuse(p.compose.Name, key,
			"%q is not in this stack or forms a cycle; name another service of the stack", value)
		return nil
	}
	s.resolve(other)
	at := slices.IndexFunc(p.service.DependsOn, func(d manifest.Dependency) bool { return d.Service == name })
	if at < 0 {
		at = len(p.service.DependsOn)
		p.service.DependsOn = append(p.service.DependsOn,
			manifest.Dependency{Service: name, Condition: manifest.Started})
	}
	if key != "volumes_from" { // a namespace ends with its container
		p.service.DependsOn[at].Restart = true
	}
	s.taskOf(p).service.Placement.Rebalance, s.taskOf(other).service.Placement.Rebalance = false, false
	return other
}

// taskOf returns the service in whose tasks p runs.
func (s *sharing) taskOf(p *part) *part {
	for hops := 0; s.parts[p.join] != nil && hops < len(s.parts); hops++ {
		p = s.parts[p.join]
	}
	return p
}

func (s *sharing) ref(p *part) manifest.ContainerRef {
	return manifest.ContainerRef{Service: s.taskOf(p).compose.Name, Container: p.compose.Name}
}

func (s *sharing) sharePID(p *part) {
	if !namesContainer(p.compose.Pid) {
		return
	}
	switch other := s.find(p, "pid", p.compose.Pid); {
	case other == nil:
	case other.service.PID == "host":
		p.service.PID = "host"
	case other.service.Main().PIDFrom.Service != "":
		p.service.Main().PIDFrom = other.service.Main().PIDFrom
	default:
		p.service.Main().PIDFrom = s.ref(other)
	}
}

func (s *sharing) shareIPC(p *part) {
	if !namesContainer(p.compose.Ipc) {
		return
	}
	other := s.find(p, "ipc", p.compose.Ipc)
	switch {
	case other == nil:
		return
	case other.service.IPC == "host":
		p.service.IPC = "host"
	case other.service.IPC == "private" || other.service.IPC == "none":
		s.Refuse(p.compose.Name, "ipc", "%s has ipc: %s; set ipc: shareable there",
			other.compose.Name, other.service.IPC)
	case other.service.Main().IPCFrom.Service != "":
		p.service.Main().IPCFrom = other.service.Main().IPCFrom
	default:
		p.service.Main().IPCFrom, other.service.Main().SharesIPC = s.ref(other), true
	}
	if task := s.taskOf(p); task.service.IPC == "shareable" { // the mode is a setting of the whole task
		p.service.IPC = task.service.IPC
	}
}

// shareVolumes copies another service's mounts, so that policy and the scheduler see them. Its
// anonymous volumes depend on its image, so the node adds those.
func (s *sharing) shareVolumes(p *part, value string) {
	value, readOnly := strings.CutSuffix(strings.TrimSuffix(value, ":rw"), ":ro")
	other := s.find(p, "volumes_from", value)
	if other == nil {
		return
	}
	k, from := p.service.Main(), other.service.Main()
	pos, _ := s.Locate("services", k.Name, "volumes_from")
	if !s.Charge(diag.Weight{Bytes: len(manifest.Canonical(from.Mounts))}, pos) {
		return
	}
	for _, m := range from.Mounts {
		taken := slices.ContainsFunc(k.Mounts, func(own manifest.Mount) bool { return own.Target == m.Target })
		if !taken && m.Kind != manifest.MountTmpfs && m.Kind != manifest.MountAnonymous {
			m.ReadOnly, m.NoCopy = m.ReadOnly || readOnly, m.Kind == manifest.MountVolume
			k.Mounts = append(k.Mounts, m)
			s.Out.Origins[k.Name+".mounts["+m.Target+"]"] = pos
		}
	}
	slices.SortStableFunc(k.Mounts, func(a, b manifest.Mount) int { return strings.Compare(a.Target, b.Target) })
	for _, ref := range append([]manifest.ContainerRef{s.ref(other)}, from.VolumesFrom...) {
		ref.ReadOnly = ref.ReadOnly || readOnly
		if !slices.Contains(k.VolumesFrom, ref) {
			k.VolumesFrom = append(k.VolumesFrom, ref)
		}
	}
}
