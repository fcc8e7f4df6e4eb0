package operate

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps tasks away from the data that Docker has taken over.

// Ejection returns the hold of a stack that Docker takes over. It locks the copied data, and names the programs that
// write to host paths.
func Ejection(v *state.View, stack string, why state.Reason) state.Hold {
	hold := state.Hold{Reason: why, IsEjected: true}
	for _, svc := range v.Services.Below(stack + "/") {
		spec := v.ServiceSpec(svc.Value.Target)
		for key, e := range v.Volumes.All() {
			if !data.UsesCopy(v, stack, spec, e.Value) {
				continue
			}
			if e.Value.Kind != manifest.MountBind && !slices.Contains(hold.Volumes, key) {
				hold.Volumes = append(hold.Volumes, key)
			}
			hold.Writers = append(hold.Writers, writersOf(spec, e.Value)...)
		}
	}
	return hold
}

// writersOf returns the programs of a service that write to a host path. As for the guard of commits, a program that
// mounts it at another path is another one, unless it is a database.
func writersOf(spec *manifest.Service, vol state.Volume) (writers []state.HoldWriter) {
	for i := range spec.Containers {
		c := &spec.Containers[i]
		for _, m := range c.Mounts {
			if data.RunsDatabase(c) {
				m.Target = ""
			}
			if m.Kind == manifest.MountBind && vol.Kind == m.Kind && m.Source == vol.Name && !m.ReadOnly {
				program := manifest.Hash([]string{data.ProgramOf(c), m.Target})[:16]
				writers = append(writers, state.HoldWriter{Node: vol.Node, Path: vol.Name, Program: program})
			}
		}
	}
	return writers
}

// FindEjection returns the name of a hold whose ejected stack has the data on which a service would start, or "".
func FindEjection(v *state.View, stack string, spec *manifest.Service) string {
	isCopied := func(key string) bool {
		e, exists := v.Volumes.Get(key)
		return exists && data.UsesCopy(v, stack, spec, e.Value)
	}
	isRival := func(w state.HoldWriter) bool {
		vol := state.Volume{Kind: manifest.MountBind, Name: w.Path, Node: w.Node}
		return slices.Contains(writersOf(spec, vol), w) && data.UsesCopy(v, stack, spec, vol)
	}
	for name, e := range state.Holds.All(v) {
		isOwn := lookup.StackName(name) == stack
		if h := &e.Value; h.IsEjected && (isOwn || slices.ContainsFunc(h.Volumes, isCopied) || slices.ContainsFunc(h.Writers, isRival)) {
			return name
		}
	}
	return ""
}

// EndFormerEjections returns the changes that end the ejections which hold a stack under its former names.
func EndFormerEjections(v *state.View, stack string) (changes state.Item) {
	ended := map[string]bool{"": true}
	for _, svc := range v.Services.Below(stack + "/") {
		name := FindEjection(v, stack, v.ServiceSpec(svc.Value.Target))
		if e, _ := state.Holds.Get(v, name); !ended[name] && !v.Stacks.Has(lookup.StackName(name)) {
			ended[name], changes = true, append(changes, state.Holds.Delete(name, e.Version))
		}
	}
	return changes
}
