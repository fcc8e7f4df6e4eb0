package migration

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides whether a checkpoint is complete, for plans, advice and the commands that restore it.

// Lacks describes what keeps some parts from undoing the updates of some services of a stack: a database is not among
// them, or a part was deleted. Other data that got no copy, such as a media library, does not count. A part that has
// its data is one that is not Skipped. The services whose tasks the parts preceded count as updated.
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
		isEssential := c.IsEssentialGap() || c.IsGap() && IsDatabase(v, key, specOf(c.Service))
		if isEssential && !slices.Contains(outside, key) {
			lacks = append(lacks, c.Volume.Name+" "+c.Skipped)
		}
	}
	slices.Sort(lacks)
	return slices.Compact(lacks)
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
		if o.Started.Before(c.Created) && exists && (c.IsInterim || hasRun) {
			return o, true
		}
	}
	return state.Outcome{}, false
}

// Restore is what `rollback --with-data` would do. The zero value means that there is no data to restore.
type Restore struct {
	stack string
	// Commit is set if the command must name it, because it would choose another checkpoint.
	Commit string
	lacks  []string
	Others string // see [OtherWriters]
}

// RestoreOf returns the restore of a checkpoint, which may be nil.
func RestoreOf(v *state.View, c *state.Copy) Restore {
	if c == nil {
		return Restore{}
	}
	before, isKnown := DeployedBefore(v, c)
	if !isKnown {
		return Restore{}
	}
	r := restoreTo(v, c.Stack, before)
	isNewer := func(o state.Copy) bool {
		return o.Kind == state.CopyCheckpoint && !o.IsInterim && o.Created.After(c.Created)
	}
	if slices.ContainsFunc(state.CopiesOf(v, c.Stack), isNewer) {
		r.Commit = deployment.RevisionName(lookup.Stack(v, c.Stack), state.Applied{Revision: before.Revision, Release: before.Release})
	}
	return r
}

// restoreTo returns the restore of an earlier deployment's data: the beforeUpdate snapshots, and for each other volume
// the newest checkpoint of its images.
func restoreTo(v *state.View, stack string, target state.Outcome) Restore {
	var updated []*manifest.Service
	var parts []state.Copy
	rel := lookup.ReleaseByHash(v, target.WorkingRelease())
	for _, name := range rel.Names() {
		key, old := state.ServiceKey(stack, name), v.ServiceSpec(rel.Services[name])
		if current := v.FindSpec(lookup.Service(v, key).Target); current != nil && imagesOf(current) != imagesOf(old) {
			updated = append(updated, old)
		}
		if hasSnapshot(v, key) {
			parts = append(parts, state.Copy{Service: name})
		}
	}
	for _, c := range state.CopiesOf(v, stack) {
		isOfTarget := !slices.ContainsFunc(state.Keys(c.Images), func(name string) bool {
			spec := v.FindSpec(rel.Services[name])
			return spec != nil && !strings.HasPrefix(c.Images[name], imagesOf(spec))
		})
		isCandidate := c.Kind == state.CopyCheckpoint && !c.IsInterim && c.Created.After(target.Started) && isOfTarget
		isCovered := slices.ContainsFunc(parts, func(o state.Copy) bool { return o.Volume == c.Volume }) ||
			hasSnapshot(v, state.ServiceKey(stack, c.Service))
		if isCandidate && !isCovered {
			parts = append(parts, c)
		}
	}
	r := Restore{stack: stack, lacks: Lacks(v, stack, updated, parts)}
	for _, c := range parts {
		if c.Skipped == "" && r.Others == "" {
			r.Others = OtherWriters(v, state.ServiceKey(stack, c.Service))
		}
	}
	return r
}

func hasSnapshot(v *state.View, key string) bool {
	policy := v.ServiceSpec(lookup.Service(v, key).Target).Backup
	return policy != nil && policy.BeforeUpdate && volumes.HasSnapshot(v, key)
}

func (r Restore) exists() bool { return r.stack != "" }

// IsComplete reports whether the command works without --partial.
func (r Restore) IsComplete() bool { return r.exists() && len(r.lacks) == 0 }

// command returns the quoted command that works now.
func (r Restore) command() string {
	words := []string{"gitopsctl rollback", r.stack}
	if r.Commit != "" {
		words = append(words, r.Commit[:min(8, len(r.Commit))])
	}
	words = append(words, "--with-data")
	if !r.IsComplete() {
		words = append(words, "--partial")
	}
	return "`" + strings.Join(words, " ") + "`"
}

// warn returns the end of a sentence about the command, if that may affect programs outside the stack.
func (r Restore) warn() string {
	if r.Others == "" {
		return ""
	}
	return ", which also sets aside the writes of " + r.Others
}

// explainPartial says why the command needs --partial, and what it then does.
func (r Restore) explainPartial() string {
	return state.ListSome(r.lacks) + ", so " + r.command() + " restores only the rest, which may not work alone"
}

// offer returns the command and its effect in parentheses, for the end of a message.
func (r Restore) offer(effect string) string {
	switch {
	case !r.exists():
		return ""
	case !r.IsComplete():
		return " (" + r.explainPartial() + ")"
	}
	return " (" + r.command() + " " + effect + r.warn() + ")"
}
