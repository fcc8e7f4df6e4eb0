package migration

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides whether a checkpoint is complete, for plans, advice and the commands that restore it.

// Lacks describes what keeps some parts from undoing the updates of some services of a stack: a database or a directory
// is not among them, or files that a part only lists have changed. A part that has its data is one that is not Skipped.
// The services whose tasks the parts preceded count as updated.
func Lacks(v *state.View, stack string, updated []*manifest.Service, parts []state.Copy) (lacks []string) {
	specOf := func(service string) *manifest.Service {
		return v.ServiceSpec(lookup.Service(v, state.ServiceKey(stack, service)).Target)
	}
	for _, c := range parts {
		if c.Task != "" {
			updated = append(slices.Clip(updated), specOf(updatedService(&c)))
		}
	}
	var outside []string
	for _, spec := range updated {
		for _, key := range MigratableDatabases(v, stack, spec) {
			isOwnCopy := func(c state.Copy) bool { return state.ServiceKey(stack, c.Service) == key && !c.IsIndirect }
			if lookup.StackName(key) != stack {
				lacks = append(lacks, "the database "+key+" is in another stack")
			} else if clients := ForeignClients(v, key); len(clients) > 0 && !slices.ContainsFunc(parts, isOwnCopy) {
				lacks = append(lacks, "the database "+key+" is also used by "+state.ListSome(clients))
				outside = append(outside, key)
			}
		}
	}
	for _, c := range parts {
		key := state.ServiceKey(stack, c.Service)
		isDisposable := isScratchPath(c.Volume) && !c.IsIndirect && !IsDatabase(v, key, specOf(c.Service))
		if c.IsGap() && !slices.Contains(outside, key) && (!isDisposable || c.Skipped == state.SkippedEvicted) {
			lacks = append(lacks, c.Volume.Name+" "+c.Skipped)
		}
		if c.Outdated != "" {
			lacks = append(lacks, c.Outdated)
		}
	}
	slices.Sort(lacks)
	return slices.Compact(lacks)
}

// isScratchPath reports whether a volume is a host path whose files a program must be able to do without.
func isScratchPath(vol state.Volume) bool {
	return vol.Kind == manifest.MountBind && (volumes.IsCachePath(vol.Name) || strings.HasPrefix(vol.Name, "/tmp/"))
}

// updatedService returns the name of the service whose task a checkpoint preceded.
func updatedService(c *state.Copy) string {
	service, _, _ := strings.Cut(strings.TrimPrefix(c.Task, c.Stack+"/"), ".")
	return service
}

func imagesOf(spec *manifest.Service) string {
	var images []string
	for i := range spec.Containers {
		images = append(images, spec.Containers[i].Reference())
	}
	return strings.Join(images, " ")
}

// DeployedBefore returns the deployment whose images last wrote the data of a checkpoint.
func DeployedBefore(v *state.View, c *state.Copy) (state.Outcome, bool) {
	service := updatedService(c)
	for _, o := range lookup.Stack(v, c.Stack).History {
		o.Release = o.WorkingRelease()
		rel, exists := v.Releases.Get(o.Release)
		hash := rel.Value.Services[service] // a deployment leaves out a stopped service
		hasRun := hash == "" || c.Images[service] == "" || strings.HasPrefix(c.Images[service], imagesOf(v.ServiceSpec(hash)))
		if c.Release != "" {
			hasRun = o.Release == c.Release
		}
		if o.Started.Before(c.Created) && exists && (hasRun || c.IsInterim && c.Release == "") {
			return o, true
		}
	}
	return state.Outcome{}, false
}
