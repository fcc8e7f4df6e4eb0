package onboard

import (
	"maps"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v4"
)

// This file finds the Kustomizations that a parent patches. A stack reads only the child's file, without the patch.

type fluxPatch struct {
	Patch  string
	Target fluxRef
	file   string
}

// decisivePatch matches a patch that changes what runs, rather than how Flux applies it.
var decisivePatch = regexp.MustCompile(`\b(suspend|images)\b|\$patch: *delete`)

// sniffPatches reads the patches of a kustomization.yaml.
func (d *directory) sniffPatches(file string, data []byte) {
	var overlay struct{ Patches []fluxPatch }
	_ = yaml.Unmarshal(data, &overlay) // rendering reports a fault
	d.addPatches(file, overlay.Patches)
}

func (d *directory) addPatches(file string, patches []fluxPatch) {
	for _, p := range patches {
		if p.Target == (fluxRef{}) {
			var own fluxObject
			_ = yaml.Unmarshal([]byte(p.Patch), &own) // a list of operations has a target
			p.Target = fluxRef{own.Kind, own.Metadata.Name}
		}
		p.file = file
		if p.Target.Kind == "Kustomization" {
			d.patches = append(d.patches, p)
		}
	}
}

// obstacleOf returns why the file of a Kustomization does not say what Flux runs, or "".
func (r fluxRepository) obstacleOf(o *fluxObject) string {
	if o.Spec.Suspend {
		return "its Kustomization is suspended"
	}
	for _, dir := range slices.Sorted(maps.Keys(r.dirs)) {
		for _, p := range r.dirs[dir].patches {
			isNamed, _ := regexp.MatchString("^(?:"+p.Target.Name+")$", o.Metadata.Name)
			if p.file != o.file && (isNamed || p.Target.Name == "" && decisivePatch.MatchString(p.Patch)) {
				return p.file + " patches its Kustomization, and this entry would not apply that patch"
			}
		}
	}
	return ""
}
