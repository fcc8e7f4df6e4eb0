package onboard

import (
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// This file finds what Flux deploys to each cluster, so that init enables nothing that Flux has switched off.

// pathSet holds files and directories.
type pathSet map[string]bool

// targetOf returns the directory that a Kustomization builds.
func (r fluxRepository) targetOf(o *fluxObject) string {
	target, _ := filepath.Rel("/"+r.base, path.Join("/", o.Spec.Path)) // both are absolute
	return filepath.ToSlash(target)
}

// inputsOf returns what one build of a directory reads. Without a kustomization.yaml, that is all below it.
func (r fluxRepository) inputsOf(dir string) pathSet {
	inputs := pathSet{}
	for queue := []string{dir}; len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		switch d := r.dirs[name]; {
		case d == nil || inputs[name]:
		case d.hasOverlay:
			queue = append(queue, d.listed...)
		default:
			for _, o := range d.objects {
				inputs[o.file] = true
			}
			for child := range r.dirs {
				if path.Dir(child) == name {
					queue = append(queue, child)
				}
			}
		}
		inputs[name] = true
	}
	return inputs
}

// kustomizationsIn returns the Kustomizations in a set of files, or all of them for nil.
func (r fluxRepository) kustomizationsIn(files pathSet) (all []*fluxObject) {
	for _, d := range r.dirs {
		for _, o := range d.objects {
			if o.isKustomization() && (files == nil || files[o.file]) {
				all = append(all, o)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b *fluxObject) int { return strings.Compare(a.file, b.file) })
	return all
}

// addDeployed adds what a directory deploys, through all its Kustomizations that are not suspended.
func (r fluxRepository) addDeployed(deployed pathSet, dir string) {
	if deployed[dir] {
		return
	}
	inputs := r.inputsOf(dir)
	maps.Copy(deployed, inputs)
	for _, o := range r.kustomizationsIn(inputs) {
		if !o.Spec.Suspend {
			r.addDeployed(deployed, r.targetOf(o))
		}
	}
}

// clusterDirs returns the directories that Flux starts from: those that its bootstrap names, or else those of the
// outermost Kustomizations that build further ones.
func (r fluxRepository) clusterDirs() pathSet {
	roots := pathSet{}
	for _, d := range r.dirs {
		for _, o := range d.objects {
			if o.Kind == "Kustomization" && o.Metadata.Name == bootstrapName && o.Spec.Path != "" {
				roots[r.targetOf(o)] = true
			}
		}
	}
	if len(roots) > 0 {
		return roots
	}
	parents := map[*fluxObject]pathSet{}
	for _, o := range r.kustomizationsIn(nil) {
		if inputs := r.inputsOf(r.targetOf(o)); !inputs[o.file] && len(r.kustomizationsIn(inputs)) > 0 {
			parents[o] = inputs
		}
	}
	for o := range parents {
		isNested := r.isLeftOut(o.file)
		for other, inputs := range parents {
			isNested = isNested || inputs[o.file] || other != o && strings.HasPrefix(o.file, r.targetOf(other)+"/")
		}
		if !isNested {
			roots[path.Dir(o.file)] = true
		}
	}
	return roots
}

// isLeftOut reports whether a path lies below a kustomization.yaml, and none of those above it includes it.
func (r fluxRepository) isLeftOut(name string) bool {
	isBelowOverlay := false
	for dir := name; dir != "."; {
		dir = path.Dir(dir)
		if !r.dirs[dir].hasOverlay {
			continue
		}
		if r.inputsOf(dir)[name] {
			return false
		}
		// An application's own kustomization.yaml does not list the Kustomization beside it.
		isBelowOverlay = isBelowOverlay || dir != path.Dir(name) || r.dirs[name] != nil
	}
	return isBelowOverlay
}

// switchedOff returns a function that says why a file or directory should not be enabled, or returns "".
func (r fluxRepository) switchedOff() func(name string) string {
	clusters := map[string]pathSet{}
	for dir := range r.clusterDirs() {
		clusters[dir] = pathSet{}
		r.addDeployed(clusters[dir], dir)
	}
	usesFlux := len(r.kustomizationsIn(nil)) > 0
	return func(name string) string {
		users := slices.DeleteFunc(slices.Sorted(maps.Keys(clusters)), func(dir string) bool { return !clusters[dir][name] })
		switch {
		case len(clusters) == 0 && usesFlux && r.isLeftOut(name), len(clusters) > 0 && len(users) == 0:
			return "Flux does not deploy it"
		case len(users) < len(clusters):
			return "Flux deploys it only to " + strings.Join(users, " and ")
		}
		return ""
	}
}
