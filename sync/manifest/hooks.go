package manifest

import (
	"slices"
	"strings"
)

// Hooks are jobs of a stack that run once for each release of it. Each is the name of a service; empty = there is none.
type Hooks struct {
	// PreDeploy runs first: other services change, or begin, once it has completed. What it depends on comes before it.
	PreDeploy string `json:"preDeploy,omitempty"`
	// PostDeploy runs when all other services came up. The release is deployed once it has completed.
	PostDeploy string `json:"postDeploy,omitempty"`
	// OnFailure runs when the release stalled or was rolled back. What becomes of it changes nothing.
	OnFailure string `json:"onFailure,omitempty"`
}

func (h *Hooks) all() [][2]string {
	return [][2]string{{"preDeploy", h.PreDeploy}, {"postDeploy", h.PostDeploy}, {"onFailure", h.OnFailure}}
}

// Hook says whether a service is one of the stack's hooks.
func (s *Stack) Hook(service string) bool {
	return s.Hooks != nil && slices.ContainsFunc(s.Hooks.all(), func(h [2]string) bool { return h[1] == service })
}

// MarkHooks writes into the specs of the hooks which release they are of, so that they run again when any service of the stack changes, and for no other reason. The services
// must be complete.
func (s *Stack) MarkHooks() {
	if s.Hooks == nil {
		return
	}
	release := Hash(s.Services)[:12]
	for _, h := range s.Hooks.all() {
		if svc := s.Service(h[1]); svc != nil {
			svc.Release = release
		}
	}
}

// hooks checks that the hooks are jobs, and that nothing waits for itself because of them.
func (v *validator) hooks() {
	h, used := v.stack.Hooks, map[string]string{}
	if h == nil {
		return
	}
	for _, hook := range h.all() {
		key, name := hook[0], hook[1]
		s := v.stack.Service(name)
		switch {
		case name == "":
			continue
		case s == nil:
			v.add("hooks", "", "hooks", "hooks.%s: unknown service %q; use a service in this stack", key, name)
		case !s.Job() || s.Schedule != nil:
			v.add("hooks", name, "hooks",
				"hooks.%s: %q is not a one-time job; set its deploy.mode to replicated-job, without a schedule",
				key, name)
		case used[name] != "":
			v.add("hooks", name, "hooks",
				"hooks.%s and hooks.%s both use %q; define a separate service for each", used[name], key, name)
		}
		used[name] = key
	}
	graph := v.graph()
	if Cycle(graph) != nil {
		return // it is told of already
	}
	before := map[string]bool{}
	var visit func(name string)
	visit = func(name string) {
		if !before[name] {
			before[name] = true
			for _, d := range graph[name] {
				visit(d)
			}
		}
	}
	if h.PreDeploy != "" {
		visit(h.PreDeploy)
	}
	for i := range v.stack.Services {
		name := v.stack.Services[i].Name
		if name != h.OnFailure && slices.Contains(graph[name], h.OnFailure) {
			v.add("hooks", name, name+".dependsOn",
				"depends_on: %q runs only after a failure (hooks.onFailure); remove the dependency", h.OnFailure)
		}
		if h.PreDeploy != "" && !before[name] {
			graph[name] = append(graph[name], h.PreDeploy)
		}
		if h.PostDeploy != "" && name != h.PostDeploy && name != h.OnFailure {
			graph[h.PostDeploy] = append(graph[h.PostDeploy], name)
		}
	}
	if circle := Cycle(graph); circle != nil {
		v.add("hooks", "", "hooks",
			"dependency cycle between services and hooks: %s; remove a depends_on entry or change the hook",
			strings.Join(circle, " -> "))
	}
}
