package proxyrule

import (
	"maps"
	"slices"
	"strings"
)

// This file reads the settings of Traefik by dotted key, as labels have them. Like Traefik, it ignores the case of keys.

// Get returns one setting, or the zero value.
func Get[S ~map[string]V, V any](settings S, key string) (value V) {
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if strings.EqualFold(name, key) {
			value = settings[name]
		}
	}
	return value
}

// Below returns the settings whose keys begin with a prefix and a dot, without those.
func Below[S ~map[string]V, V any](settings S, prefix string) S {
	prefix += "."
	found := S{}
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if len(name) >= len(prefix) && strings.EqualFold(name[:len(prefix)], prefix) {
			found[name[len(prefix):]] = settings[name]
		}
	}
	return found
}

// Objects returns the settings of each object in a section, such as "http.routers", by its name.
func Objects[S ~map[string]V, V any](settings S, section string) map[string]S {
	all := Below(settings, section)
	objects := map[string]S{}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		name, rest, hasRest := strings.Cut(key, ".")
		if objects[name] == nil {
			objects[name] = S{}
		}
		if hasRest {
			objects[name][rest] = all[key]
		}
	}
	return objects
}

// LoadBalancer returns the settings of the service that a router in a container's labels leads to. If the router names
// none, that is the container's only one, which needs no label. isOwn is false if the labels do not decide it.
func LoadBalancer[S ~map[string]V, V any](labels S, service string) (settings S, isOwn bool) {
	const section = "traefik.http.services"
	if service != "" {
		settings = Below(labels, section+"."+service+".loadbalancer")
		return settings, len(settings) > 0
	}
	services := Objects(labels, section)
	if names := slices.Sorted(maps.Keys(services)); len(names) == 1 {
		return Below(services[names[0]], "loadbalancer"), true
	}
	return nil, len(services) == 0
}
