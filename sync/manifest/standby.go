package manifest

import (
	"cmp"
	"path"
	"slices"
	"strings"
)

// Standby asks for a copy of a service's local data on another node (x-gitops: standby).
type Standby struct {
	Interval Duration `json:"interval"`
	MaxPause Duration `json:"maxPause"` // a pass that needs a longer pause fails
	// MaxAge is the age at which a copy is stale, and no longer used for an automatic failover.
	MaxAge    Duration `json:"maxAge"`
	Automatic bool     `json:"automatic,omitzero"`
}

// MarkStandbys makes the services with a standby exclusive, and those that share local data with them. A failover is
// safe only if everything that uses the old data has lost its lease.
func (st *Stack) MarkStandbys() {
	for i := range st.Services {
		if s := &st.Services[i]; s.Standby != nil {
			st.HasStandby = true
			for _, member := range st.sharingData(s) {
				member.Exclusive = true
			}
		}
	}
}

// standbyOwner returns the first service whose standby covers the data of s, or nil.
func (st *Stack) standbyOwner(s *Service) *Service {
	if !st.HasStandby {
		return nil
	}
	var owner *Service
	for _, member := range st.sharingData(s) {
		if member.Standby != nil && (owner == nil || member.Name < owner.Name) {
			owner = member
		}
	}
	return owner
}

// sharingData returns a service and those that share local data with it, also through others.
func (st *Stack) sharingData(first *Service) []*Service {
	group := []*Service{first}
	for at := 0; at < len(group); at++ {
		for i := range st.Services {
			s := &st.Services[i]
			isMember := slices.ContainsFunc(group, func(member *Service) bool { return member.Name == s.Name })
			if !isMember && (st.mountsDataOf(s, group[at]) || st.mountsDataOf(group[at], s)) {
				group = append(group, s)
			}
		}
	}
	return group
}

// mountsDataOf reports whether s mounts local data of another service, or a part of it.
func (st *Stack) mountsDataOf(s, other *Service) bool {
	for i := range s.Containers {
		for _, ref := range s.Containers[i].VolumesFrom {
			if ref.Service == other.Name {
				return true
			}
		}
	}
	theirs := st.localMounts(other)
	return slices.ContainsFunc(st.localMounts(s), func(m Mount) bool {
		return slices.ContainsFunc(theirs, func(o Mount) bool {
			if isDirectory(m) && isDirectory(o) {
				return strings.HasPrefix(path.Clean(m.Source)+"/", path.Clean(o.Source)+"/")
			}
			return m.Kind == MountVolume && o.Kind == MountVolume && m.Source == o.Source
		})
	})
}

func isDirectory(m Mount) bool { return m.Kind == MountData || m.Kind == MountContent }

func (st *Stack) localMounts(s *Service) (mounts []Mount) {
	for i := range s.Containers {
		for _, m := range s.Containers[i].Mounts {
			isRemote := func(v Volume) bool { return m.Kind == MountVolume && v.Name == m.Source && !v.Local() }
			if m.Local() && !slices.ContainsFunc(st.Volumes, isRemote) {
				mounts = append(mounts, m)
			}
		}
	}
	return mounts
}

// checkStandby checks that a service whose data has a standby can move to another node.
func (v *validator) checkStandby(s *Service) {
	owner := v.stack.standbyOwner(s)
	if owner == nil {
		return
	}
	refuse := func(format string, args ...any) {
		v.report("standby", owner.Name, owner.Name+".standby", "standby: "+format, args...)
	}
	switch {
	case s.IsGlobal():
		refuse("%s uses the data and has mode %s, so it cannot move to another node; remove one of them", s.Name, s.Mode)
	case s.Standby != nil && s.Job():
		refuse("%s is a job; set standby on the service that keeps running on the data", s.Name)
	case s.Standby != nil && *s.Standby != *owner.Standby:
		refuse("%s shares the data and has other standby settings; keep the key on one service", s.Name)
	case s.Update.StartFirst || s.Rollback.StartFirst:
		refuse("%s uses the data, so it cannot run two tasks of a slot at once; use order: stop-first", s.Name)
	}
	for _, m := range v.stack.localMounts(s) {
		hasDevice := func(vol Volume) bool {
			return m.Kind == MountVolume && vol.Name == m.Source && (vol.Options["type"] != "" || vol.Bind())
		}
		if m.Kind == MountBind || slices.ContainsFunc(v.stack.Volumes, hasDevice) {
			refuse("%s mounts %s, a host path or device, which is not copied; use a named volume without driver options",
				s.Name, cmp.Or(m.Source, m.Target))
		}
	}
}
