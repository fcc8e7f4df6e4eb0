package coverage

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file compares host paths by where they lead.

// HostLinks are written by each node. They map a host path with a symbolic link to its target.
const HostLinks state.Records[string] = "host-link"

func init() { state.Declare(HostLinks) }

// realPath returns a host path of a node without symbolic links, as far as that node has reported them.
func realPath(v *state.View, node, host string) string {
	if host == "" {
		return ""
	}
	e, _ := HostLinks.OnNode(node).Get(v, host)
	return cmp.Or(e.Value, host)
}

// HostPathsOf returns the host paths that a service of a stack mounts.
func HostPathsOf(v *state.View, stack string, spec *manifest.Service) (paths []string) {
	_, rel := Applied(v, stack)
	for _, m := range MountsOf(spec) {
		if host := rel.Stack.HostPathOf(m.Kind, m.Source); host != "" && !slices.Contains(paths, host) {
			paths = append(paths, host)
		}
	}
	return paths
}

// MountedPaths returns the real host paths that services may mount on a node.
func MountedPaths(v *state.View, node string) (paths []string) {
	for key, e := range v.Services.All() {
		stack, _, _ := strings.Cut(key, "/")
		own := HostPathsOf(v, stack, v.ServiceSpec(e.Value.Target))
		if len(own) == 0 || isOnOtherMachine(v, key, node) {
			continue
		}
		for _, host := range own {
			paths = append(paths, realPath(v, node, host))
		}
	}
	return paths
}
