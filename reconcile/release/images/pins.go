// Package images pins image tags to digests. The first node that pulls a tag resolves it, and the next
// spec of the service inherits the digest. It changes only with the image reference, with
// pull_policy: always, or through a refresh.
//
// The first resolution is stored under "spec/container". Inherited digests are stored under
// "spec/container/stack" and take precedence, because two stacks can have identical specs.
//
// A refresh writes its digests into new specs ([Move]), so it is rolled out and back like any other release. Later
// renderings keep them ([Carry]).
package images

import (
	"reflect"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// PinKey returns the key of an inherited digest.
func PinKey(stack, hash, container string) string { return hash + "/" + container + "/" + stack }

// PinOf returns the digest that a container of a spec runs in a stack, or "" if none is known.
func PinOf(v *state.View, stack, hash, container string) string {
	if e := v.Images.Ref(PinKey(stack, hash, container)); e != nil {
		return e.Value.Digest
	}
	if c := v.ServiceSpec(hash).Container(container); c != nil && c.RefreshedDigest() != "" {
		return c.RefreshedDigest()
	}
	e, _ := v.Images.Get(hash + "/" + container)
	return e.Value.Digest
}

// FollowsTag reports whether each update of the container resolves its tag again.
func FollowsTag(c *manifest.Container) bool {
	return c.PullPolicy == manifest.PullAlways && !strings.Contains(c.Reference(), "@")
}

// IsRefreshable reports whether the image of a container is a tag that can move.
func IsRefreshable(c *manifest.Container) bool {
	return !c.IsBuilt() && !strings.Contains(c.Image, "@")
}

// DropsDigest reports whether a container for which Git named a digest follows a tag again. old may be nil.
func DropsDigest(old, next *manifest.Container) bool {
	return old != nil && strings.Contains(old.Image, "@") && !strings.Contains(next.Image, "@")
}

// isSameTag reports whether a container keeps its image reference in Git, and its builds. old may be nil.
func isSameTag(old, next *manifest.Container) bool {
	isSameName := old != nil && old.Image == next.Image && old.TagCommit == next.TagCommit
	return isSameName && old.Platform == next.Platform && reflect.DeepEqual(old.Builds, next.Builds)
}

// CurrentDigest returns the digest that a service uses for the image of c, or "" if it has none.
func CurrentDigest(v *state.View, stack, service string, c *manifest.Container) string {
	svc := v.Services.Ref(state.ServiceKey(stack, service))
	if svc == nil {
		return ""
	}
	for _, hash := range []string{svc.Value.Target, svc.Value.Stable} {
		if c.PreStart && isSameTag(v.ServiceSpec(hash).Container(service), c) { // see [manifest.Service.ImageOwner]
			return PinOf(v, stack, hash, service)
		}
		if isSameTag(v.ServiceSpec(hash).Container(c.Name), c) {
			return PinOf(v, stack, hash, c.Name)
		}
	}
	return ""
}

// PinnedDigest returns the digest that a container of a new spec will inherit from the deployed
// service. It returns "" if the image will be resolved again.
func PinnedDigest(v *state.View, stack, service string, c *manifest.Container) string {
	if digest := c.RefreshedDigest(); digest != "" || FollowsTag(c) {
		return digest
	}
	return CurrentDigest(v, stack, service, c)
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
		item = append(item, keepWorkingDigest(v, t, name)...)
	}
	return item
}
