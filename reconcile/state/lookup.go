package state

import "github.com/gitopsd/gitopsd/sync/manifest"

// FindSpec returns the service of a stored spec, or nil. The caller must not modify it.
func (v *View) FindSpec(hash string) *manifest.Service {
	if e := v.Specs.Ref(hash); e != nil {
		return &e.Value.Service
	}
	return nil
}

// AppliedRelease returns the applied release of a stack, or nil. The caller must not modify it.
func (v *View) AppliedRelease(s *Stack) *Release {
	if s.Applied == nil {
		return nil
	}
	if e := v.Releases.Ref(s.Applied.Release); e != nil {
		return &e.Value
	}
	return nil
}
