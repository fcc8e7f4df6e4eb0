package state

// OverlayNetworks returns the names of the networks that span machines, for [manifest.CanSee]. A stack that uses a
// network as external follows its declaration. A listed stack that declares the same name without driver: overlay keeps
// the machines apart. It reads all applied releases, so call it once for a view.
func (v *View) OverlayNetworks() map[string]bool {
	overlays := map[string]bool{}
	var bridges []string
	for _, e := range v.Stacks.All() {
		release := v.AppliedRelease(&e.Value)
		if release == nil {
			continue
		}
		for _, n := range release.Stack.Networks {
			if n.Overlay {
				overlays[n.Name] = true
			} else if !n.External && release.Stack.Machine() != "" {
				bridges = append(bridges, n.Name)
			}
		}
	}
	for _, name := range bridges {
		delete(overlays, name)
	}
	return overlays
}
