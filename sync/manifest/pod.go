package manifest

import "slices"

// Claim is what a release records about a PersistentVolumeClaim.
type Claim struct {
	BoundTo string `json:"boundTo,omitempty"` // the name of a PersistentVolume; empty for a local volume
	Keep    bool   `json:"keep,omitzero"`     // pruning spares its data even after the claim has left Git
}

// IsPod reports whether the tasks follow the pod lifecycle of Kubernetes: a liveness probe does not delay readiness,
// and the containers stop together.
func (s *Service) IsPod() bool { return s.Kind != "" }

// IsSameJob reports whether two specs come from the same manifest of a Job. Such a job does not run again for a change
// of what it refers to, such as a ConfigMap.
func (s *Service) IsSameJob(other *Service) bool {
	hasSameTag := func(a, b Container) bool { return a.TagCommit == b.TagCommit }
	return s.Definition != "" && s.Definition == other.Definition && slices.EqualFunc(s.Containers, other.Containers, hasSameTag)
}

// HasMembers reports whether the tasks may form a quorum, so that an update must count those that are already down.
func (s *Service) HasMembers() bool { return s.Stateful || s.Kind == "StatefulSet" }

// Frontend returns the frontend with the given name, or nil.
func (s *Service) Frontend(name string) *Frontend {
	for i := range s.Frontends {
		if s.Frontends[i].Name == name {
			return &s.Frontends[i]
		}
	}
	return nil
}

// DropLifetimes clears the kinds, stop delays, claims and cluster IPs, which nodes before log format 8 cannot read. It
// replaces s.Services instead of modifying its elements.
func (s *Stack) DropLifetimes() {
	s.ClusterIPs = nil
	s.Claims = nil
	s.Services = slices.Clone(s.Services)
	for i := range s.Services {
		svc := &s.Services[i]
		svc.Kind = ""
		svc.Containers = slices.Clone(svc.Containers)
		for k := range svc.Containers {
			svc.Containers[k].StopDelay = 0
		}
	}
}

// AddClaims records the storage that the claims of the applied release have.
func (d *DeployedStack) AddClaims(applied *Stack) {
	d.Claims = applied.Claims
	if len(d.Claims) > 0 || len(applied.Volumes) == 0 {
		return
	}
	d.Volumes = map[string]bool{}
	for _, v := range applied.Volumes {
		if !v.External {
			d.Volumes[v.Name] = v.Own()
		}
	}
}
