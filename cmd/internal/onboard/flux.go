package onboard

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// This file follows Flux's Kustomizations, which give a directory its namespace, components and variables.

type fluxRef struct{ Kind, Name string }

// fluxObject holds the fields by which the objects of a Flux repository refer to each other.
type fluxObject struct {
	APIVersion string `yaml:"apiVersion"`
	Kind       string
	Metadata   struct{ Name string }
	Spec       struct {
		Path            string
		Suspend         bool
		TargetNamespace string  `yaml:"targetNamespace"`
		SourceRef       fluxRef `yaml:"sourceRef"`
		ChartRef        fluxRef `yaml:"chartRef"`
		Chart           struct {
			Spec struct {
				SourceRef fluxRef `yaml:"sourceRef"`
			}
		}
		PostBuild struct {
			SubstituteFrom []fluxRef `yaml:"substituteFrom"`
		} `yaml:"postBuild"`
		Patches []fluxPatch
	}
	file string
}

const bootstrapName = "flux-system"

func (o *fluxObject) isKustomization() bool {
	return strings.HasPrefix(o.APIVersion, "kustomize.toolkit.") && o.Metadata.Name != bootstrapName
}

var fluxKind = regexp.MustCompile(`toolkit\.fluxcd\.io|(?m)^kind: *["']?(ConfigMap|Secret)\b`)

func (d *directory) sniffFlux(file string, data []byte) {
	if !fluxKind.Match(data) {
		return
	}
	for decoder := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var document yaml.Node
		if decoder.Decode(&document) != nil { // the end, or a fault that rendering reports
			return
		}
		o := &fluxObject{file: file}
		_ = document.Decode(o)                                                       // other kinds have other types in these fields
		if o.isKustomization() && o.Spec.Path == "" && o.Spec.SourceRef.Name == "" { // it is incomplete
			d.patches = append(d.patches, fluxPatch{Target: fluxRef{o.Kind, o.Metadata.Name}, file: file})
			continue
		}
		d.objects = append(d.objects, o)
		d.addPatches(file, o.Spec.Patches)
	}
}

// fluxRepository finds the stacks of a repository that Flux deploys.
type fluxRepository struct {
	dirs map[string]*directory
	base string // the source's path
}

// reach adds the directories that Flux builds for a path. Without a kustomization, those are all below it.
func (r fluxRepository) reach(name string, seen map[string]bool) {
	switch d := r.dirs[name]; {
	case d == nil || d.hasChart:
	case d.hasOverlay:
		contents(r.dirs, name, seen)
	default:
		seen[name] = true
		for child := range r.dirs {
			if path.Dir(child) == name && child != "." {
				r.reach(child, seen)
			}
		}
	}
}

// fluxStack is a file of Kustomizations, with what they build.
type fluxStack struct {
	file, name   string
	reached      map[string]bool
	hasNamespace bool
	obstacle     string // see obstacleOf
	// skipped lists the Kustomizations that it builds and that are stacks of their own.
	skipped []string
}

// stacks returns the files whose Kustomizations build workloads. It marks all directories that a Kustomization builds
// as parts.
func (r fluxRepository) stacks() (out []*fluxStack) {
	byFile := map[string]*fluxStack{}
	for _, dir := range slices.Sorted(maps.Keys(r.dirs)) {
		for _, o := range r.dirs[dir].objects {
			if !o.isKustomization() {
				r.dirs[dir].isPart = r.dirs[dir].isPart || path.Base(dir) == bootstrapName
				continue
			}
			if byFile[o.file] == nil {
				byFile[o.file] = &fluxStack{file: o.file, reached: map[string]bool{}}
				out = append(out, byFile[o.file])
			}
			s, own := byFile[o.file], map[string]bool{}
			r.reach(r.targetOf(o), own)
			s.obstacle = cmp.Or(s.obstacle, r.obstacleOf(o))
			for _, child := range r.kustomizationsIn(r.inputsOf(r.targetOf(o))) {
				if child.file != o.file {
					s.skipped = append(s.skipped, "Kustomization/"+child.Metadata.Name)
				}
			}
			for name := range own {
				s.reached[name], r.dirs[name].isPart = true, true
				if (r.dirs[name].hasWorkload || r.dirs[name].hasRelease) && path.Base(name) != bootstrapName {
					s.name, s.hasNamespace = cmp.Or(s.name, o.Metadata.Name), o.Spec.TargetNamespace != ""
				}
			}
		}
	}
	return slices.DeleteFunc(out, func(s *fluxStack) bool { return s.name == "" })
}

// entry returns the keys of a stack's entry that follow its path.
func (r fluxRepository) entry(s *fluxStack) string {
	dir, files := path.Dir(s.file), []string{path.Base(s.file)}
	defined, isOwn := map[fluxRef][]string{}, map[fluxRef]bool{}
	var refs []fluxRef
	inheritsVariables, namespace := false, ""
	for _, name := range slices.Sorted(maps.Keys(r.dirs)) {
		if slices.Contains(r.dirs[name].listed, s.file) && !s.hasNamespace {
			namespace = r.dirs[name].namespace
		}
		for _, o := range r.dirs[name].objects {
			id := fluxRef{o.Kind, o.Metadata.Name}
			defined[id] = append(defined[id], o.file)
			if o.file == s.file || s.reached[name] {
				isOwn[id] = true
				refs = slices.Concat(refs, o.Spec.PostBuild.SubstituteFrom,
					[]fluxRef{o.Spec.SourceRef, o.Spec.ChartRef, o.Spec.Chart.Spec.SourceRef})
				continue
			}
			for _, patch := range o.Spec.Patches {
				inheritsVariables = inheritsVariables || o.isKustomization() && strings.Contains(patch.Patch, "postBuild")
			}
		}
	}
	for _, ref := range refs {
		if ref.Kind != "" && ref.Name != bootstrapName && !isOwn[ref] && len(defined[ref]) == 1 {
			file, _ := filepath.Rel(dir, defined[ref][0]) // both are relative
			if file = filepath.ToSlash(file); !slices.Contains(files, file) {
				files = append(files, file)
			}
		}
	}
	text := fmt.Sprintf("format: flux, files: [%s]", yamlList(files...))
	if namespace != "" {
		text += ", namespace: " + yamlList(namespace)
	}
	if inheritsVariables {
		text += ", substitute: true"
	}
	return text
}
