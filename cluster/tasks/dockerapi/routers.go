package dockerapi

import (
	"maps"
	"slices"
	"strings"
)

// This file keeps an update from showing Traefik two definitions of one router, for which it would drop the router.

// alignRouters gives the ready tasks of a service the Traefik labels of the newest one. Those that the labels would not
// reach, because they name another port, count as not ready.
func alignRouters(tasks []*task) {
	ready := slices.DeleteFunc(slices.Clone(tasks), func(t *task) bool { return !t.isReady })
	if len(ready) < 2 {
		return
	}
	newest := slices.MaxFunc(ready, func(a, b *task) int { return a.Gen - b.Gen })
	isOfProxy := func(key, _ string) bool { return strings.HasPrefix(key, "traefik.") }
	for _, t := range ready {
		if t.Spec == newest.Spec {
			continue
		}
		t.spec = new(*t.spec)
		t.spec.Containers = slices.Clone(t.spec.Containers)
		for i := range t.spec.Containers {
			c := &t.spec.Containers[i]
			next := newest.spec.Container(c.Name)
			if next == nil || !hasTraefikLabels(c.Labels) || !hasTraefikLabels(next.Labels) {
				continue
			}
			t.isReady = t.isReady && slices.Equal(serverSettings(c.Labels), serverSettings(next.Labels))
			c.Labels = maps.Clone(c.Labels)
			maps.DeleteFunc(c.Labels, isOfProxy)
			for key, value := range next.Labels {
				if isOfProxy(key, value) {
					c.Labels[key] = value
				}
			}
		}
	}
}

// serverSettings returns the values of the labels that say how Traefik connects to a container.
func serverSettings(labels map[string]string) (values []string) {
	for key, value := range labels {
		if strings.Contains(strings.ToLower(key), ".loadbalancer.server.") || strings.HasSuffix(key, ".network") {
			values = append(values, value)
		}
	}
	slices.Sort(values)
	return values
}
