// Package images pins image tags to digests. The first node that pulls a tag resolves it, and the next
// spec of the service inherits the digest. It changes only with the image reference, with
// pull_policy: always, or through [Refresh].
//
// The first resolution is stored under "spec/container". Inherited and refreshed digests are stored
// under "spec/container/stack" and take precedence, because two stacks can have identical specs.
package images

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// PinKey returns the key of an inherited or refreshed digest.
func PinKey(stack, hash, container string) string { return hash + "/" + container + "/" + stack }

// PinOf returns the digest that a container of a spec runs in a stack, or "" if none is known.
func PinOf(v *state.View, stack, hash, container string) string {
	if e := v.Images.Ref(PinKey(stack, hash, container)); e != nil {
		return e.Value.Digest
	}
	e, _ := v.Images.Get(hash + "/" + container)
	return e.Value.Digest
}

// FollowsTag reports whether each update of the container resolves its tag again.
func FollowsTag(c *manifest.Container) bool {
	return c.PullPolicy == manifest.PullAlways && !strings.Contains(c.Image, "@")
}

// CurrentDigest returns the digest that a service uses for the image of c, or "" if it has none.
func CurrentDigest(v *state.View, stack, service string, c *manifest.Container) string {
	svc := v.Services.Ref(state.ServiceKey(stack, service))
	if svc == nil {
		return ""
	}
	for _, hash := range []string{svc.Value.Target, svc.Value.Stable} {
		if old := v.ServiceSpec(hash).Container(c.Name); old != nil && old.Image == c.Image && old.Platform == c.Platform {
			return PinOf(v, stack, hash, c.Name)
		}
	}
	return ""
}

// PinnedDigest returns the digest that a container of a new spec will inherit from the deployed
// service. It returns "" if the image will be resolved again.
func PinnedDigest(v *state.View, stack, service string, c *manifest.Container) string {
	if FollowsTag(c) {
		return ""
	}
	return CurrentDigest(v, stack, service, c)
}

// Ref is the image of one container of a deployed service.
type Ref struct {
	Service    string
	Container  string
	Image      string
	Platform   string
	PullPolicy string
	Digest     string // empty if the image has not been resolved
}

// Refs lists the images of a service, or of the whole stack if service is empty.
func Refs(v *state.View, stack, service string) []Ref {
	var out []Ref
	for key, e := range v.Services.Below(stack + "/") {
		name, spec := strings.TrimPrefix(key, stack+"/"), v.Specs.Ref(e.Value.Target)
		if selected := service == "" || service == name; !selected || spec == nil || e.Value.Removing {
			continue
		}
		for _, c := range spec.Value.Service.Containers {
			if c.IsBuilt() { // it has no tag to resolve
				continue
			}
			out = append(out, Ref{
				name,
				c.Name,
				c.Image,
				c.Platform,
				c.PullPolicy,
				PinOf(v, stack, e.Value.Target, c.Name),
			})
		}
	}
	return out
}

// Pin returns the changes that make future tasks use the given digests. It ignores a
// reference that is already pinned to its digest, or that the service no longer uses.
// In a stack with beforeUpdate data, the digests take effect after a snapshot.
func Pin(v *state.View, stack string, refs []Ref) state.Item {
	var item state.Item
	delay := delaysRefresh(v, stack)
	for _, ref := range refs {
		changes, _ := pinImage(v, stack, ref, delay)
		item = append(item, changes...)
	}
	return item
}

// pinImage pins a digest, or with delay stores it as pending. Either replaces an earlier pending
// digest. moved reports whether the digest differs from the pinned one.
func pinImage(v *state.View, stack string, ref Ref, delay bool) (item state.Item, moved bool) {
	svc, _ := v.Services.Get(state.ServiceKey(stack, ref.Service))
	c, image := v.ServiceSpec(svc.Value.Target).Container(ref.Container), state.Image{Ref: ref.Image, Digest: ref.Digest}
	switch {
	case c == nil || c.Image != ref.Image || ref.Digest == "":
		return nil, false
	case ref.Digest == PinOf(v, stack, svc.Value.Target, c.Name):
		return deletePendingImage(v, stack, ref), false
	case delay:
		return state.Item{state.PendingImages.Set(pendingImageName(stack, ref), image)}, true
	}
	return append(deletePendingImage(v, stack, ref), state.Set(PinKey(stack, svc.Value.Target, c.Name), image)), true
}

// Refresh pins newly resolved digests and restarts the services whose images changed. A job uses
// the new digest for its next run. It returns no items if every image is up to date.
// In a stack with beforeUpdate data, both happen after a snapshot.
func Refresh(v *state.View, stack string, refs []Ref, now time.Time) (items []state.Item, message string) {
	return applyRefresh(v, stack, refs, now, delaysRefresh(v, stack))
}

func writtenFormerPath(v *state.View, service string) (path string) {
	for _, t := range v.TasksOf(service) {
		path = cmp.Or(path, state.FormerPathOf(v, &t.Value))
	}
	return path
}

func applyRefresh(v *state.View, stack string, refs []Ref, now time.Time, delay bool) ([]state.Item, string) {
	var items []state.Item
	var changed, restarted []string
	for key, e := range v.Services.Below(stack + "/") {
		if path := writtenFormerPath(v, key); path != "" {
			changed = append(changed, key+" keeps its images, because new tasks would delete what it has written to "+path)
			continue
		}
		var item state.Item
		var tags []string
		for _, ref := range refs {
			if state.ServiceKey(stack, ref.Service) != key {
				continue
			}
			changes, moved := pinImage(v, stack, ref, delay)
			item = append(item, changes...)
			if moved {
				tags = append(tags, ref.Image)
				old := cmp.Or(PinOf(v, stack, e.Value.Target, ref.Container), "unresolved")
				changed = append(changed, fmt.Sprintf("%s: %s changes from %s to %s", key, ref.Image, old, ref.Digest))
			}
		}
		if len(item) == 0 {
			continue
		}
		if len(tags) > 0 && !delay && !v.Specs.Ref(e.Value.Target).Value.Service.Job() {
			restarted = append(restarted, tags...)
			e.Value.Restart++
			deployment.BeginRollout(&e.Value, now)
		}
		items = append(items, append(item, state.Put(key, e.Version, e.Value)))
	}
	if len(items) > 0 {
		items[0] = append(items[0], deployment.RecordMovedTags(v, stack, restarted, now)...)
	}
	if delay && len(changed) > 0 {
		changed = append(changed, deployment.SnapshotAwaited.Message)
	}
	return items, cmp.Or(strings.Join(changed, "; "), "all images are up to date")
}

// RecordDigests stores the digests that a node resolved, so that all tasks of a spec run the same
// image.
func RecordDigests(v *state.View, t *rollout.Task, learnt map[string]bool) state.Item {
	var item state.Item
	for _, name := range state.Keys(t.Report.Images) {
		key := t.Spec + "/" + name
		if learnt[key] || v.Images.Has(key) {
			continue
		}
		learnt[key] = true
		ref := ""
		if c := v.ServiceSpec(t.Spec).Container(name); c != nil {
			ref = c.Image
		}
		item = append(item, state.Set(key, state.Image{Ref: ref, Digest: t.Report.Images[name]}))
	}
	return item
}
