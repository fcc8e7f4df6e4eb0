package manifest

import "slices"

// Hooks are jobs that run once for each release of a stack. Each field is the name of a service, or empty.
type Hooks struct {
	// PreDeploy runs first, after its own dependencies. The other services start or change once it has completed.
	PreDeploy string `json:"preDeploy,omitempty"`
	// PostDeploy runs when all other services are up. The release is deployed once it has completed.
	PostDeploy string `json:"postDeploy,omitempty"`
	// OnFailure runs when the release has stalled or was rolled back. Its result has no effect.
	OnFailure string `json:"onFailure,omitempty"`
}

func (h *Hooks) entries() [][2]string {
	return [][2]string{{"preDeploy", h.PreDeploy}, {"postDeploy", h.PostDeploy}, {"onFailure", h.OnFailure}}
}

// Hook reports whether a service is one of the stack's hooks.
func (s *Stack) Hook(service string) bool {
	return s.Hooks != nil && slices.ContainsFunc(s.Hooks.entries(), func(h [2]string) bool { return h[1] == service })
}

// MarkHooks writes the release into the specs of the hooks, so that they run again when any service of the stack
// changes, and only then. The services must be complete.
func (s *Stack) MarkHooks() {
	if s.Hooks == nil {
		return
	}
	services := slices.Clone(s.Services)
	for i := range services { // releases up to 0.8.0 did not store it, and an upgrade must run no hook
		services[i].RestartUnhealthy = false
		services[i].SkipsPolling = false // it changes no task
	}
	release := Hash(services)[:12]
	for _, h := range s.Hooks.entries() {
		if svc := s.Service(h[1]); svc != nil {
			svc.Release = release
		}
	}
}
