package manifest

import (
	"maps"
	"slices"
	"strings"
)

// dependencyGraph returns the services that each service depends on.
func (v *validator) dependencyGraph() map[string][]string {
	graph := map[string][]string{}
	for i := range v.stack.Services {
		s := &v.stack.Services[i]
		for _, d := range s.DependsOn {
			if d.Service != s.Name {
				graph[s.Name] = append(graph[s.Name], d.Service)
			}
		}
	}
	return graph
}

func (v *validator) checkDependencyCycles() {
	if circle := Cycle(v.dependencyGraph()); circle != nil {
		v.report("depends-on-circle", circle[0], circle[0]+".dependsOn",
			"dependency cycle between services: %s; remove a depends_on entry or a wave",
			strings.Join(circle, " -> "))
	}
}

// checkContainerOrder checks that the containers of a task have no dependency cycle.
func (v *validator) checkContainerOrder(s *Service) {
	graph := map[string][]string{}
	for i := range s.Containers {
		for _, d := range s.Containers[i].DependsOn {
			graph[s.Containers[i].Name] = append(graph[s.Containers[i].Name], d.Service)
		}
	}
	if circle := Cycle(graph); circle != nil {
		v.report("depends-on-circle", circle[0], circle[0]+".dependsOn",
			"dependency cycle between the containers of a task: %s; remove a depends_on entry",
			strings.Join(circle, " -> "))
	}
}

// checkHooks checks that the hooks are jobs, and that they cause no dependency cycle.
func (v *validator) checkHooks() {
	h, used := v.stack.Hooks, map[string]string{}
	if h == nil {
		return
	}
	for _, hook := range h.entries() {
		key, name := hook[0], hook[1]
		s := v.stack.Service(name)
		switch {
		case name == "":
			continue
		case s == nil:
			v.report("hooks", "", "hooks", "hooks.%s: unknown service %q; use a service in this stack", key, name)
		case !s.Job() || s.Schedule != nil:
			v.report("hooks", name, "hooks",
				"hooks.%s: %q is not a one-time job; set its deploy.mode to replicated-job, without a schedule",
				key, name)
		case used[name] != "":
			v.report("hooks", name, "hooks",
				"hooks.%s and hooks.%s both use %q; define a separate service for each", used[name], key, name)
		}
		used[name] = key
	}
	graph := v.dependencyGraph()
	if Cycle(graph) != nil {
		return // already reported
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
			v.report("hooks", name, name+".dependsOn",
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
		v.report("hooks", "", "hooks",
			"dependency cycle between services and hooks: %s; remove a depends_on entry or change the hook",
			strings.Join(circle, " -> "))
	}
}

// Cycle returns a cycle in a graph of names, such as a, b, a, or nil. The result is deterministic.
func Cycle(graph map[string][]string) []string {
	const visiting, done = 1, 2
	state := map[string]int{}
	var stack []string
	var visit func(n string) []string
	visit = func(n string) []string {
		switch state[n] {
		case done:
			return nil
		case visiting:
			return append(slices.Clone(stack[slices.Index(stack, n):]), n)
		}
		state[n] = visiting
		stack = append(stack, n)
		for _, next := range slices.Sorted(slices.Values(graph[n])) {
			if c := visit(next); c != nil {
				return c
			}
		}
		stack = stack[:len(stack)-1]
		state[n] = done
		return nil
	}
	for _, n := range slices.Sorted(maps.Keys(graph)) {
		if c := visit(n); c != nil {
			return c
		}
	}
	return nil
}
