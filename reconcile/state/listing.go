package state

import "github.com/gitopsd/gitopsd/sync/manifest"

// OverlayNetworks returns the names of the networks that span machines, for [manifest.CanSee]. A stack that uses a
// network as external follows its declaration. A listed stack that declares the same name without driver: overlay keeps
// the machines apart. It reads all applied releases, so call it once for a view.
func (v *View) OverlayNetworks() map[string]bool {
	var stacks []*manifest.Stack
	for _, e := range v.Stacks.All() {
		if release := v.AppliedRelease(&e.Value); release != nil {
			stacks = append(stacks, &release.Stack)
		}
	}
	return OverlaysOf(stacks)
}

// OverlaysOf is [View.OverlayNetworks] for any stacks.
func OverlaysOf(stacks []*manifest.Stack) map[string]bool {
	overlays := map[string]bool{}
	var bridges []string
	for _, stack := range stacks {
		for _, n := range stack.Networks {
			if n.Overlay {
				overlays[n.Name] = true
			} else if !n.External && stack.Machine() != "" {
				bridges = append(bridges, n.Name)
			}
		}
	}
	for _, name := range bridges {
		delete(overlays, name)
	}
	return overlays
}

// ListedNode returns the name of the node for which a stack is listed, or "". That is the node of its applied release,
// or the one in Git until a release is applied.
func (v *View) ListedNode(s *Stack) string {
	if applied := v.AppliedRelease(s); applied != nil {
		return applied.Stack.Node
	}
	return s.Node
}

// HasReachableNode reports whether a node of this name has joined, and is not gone.
func (v *View) HasReachableNode(name string) bool {
	e := v.Nodes.Ref(v.NodeNamed(name))
	return e != nil && e.Value.Gone == nil && !e.Value.Joining()
}

// NodeNamed returns the ID of the node with a name, or "".
func (v *View) NodeNamed(name string) string {
	for id := range v.Nodes.All() {
		if v.NodeName(id) == name {
			return id
		}
	}
	return ""
}
