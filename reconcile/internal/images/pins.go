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
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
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
// The digests take effect after a beforeUpdate snapshot, and after the jobs that their services await.
func Pin(v *state.View, stack string, refs []Ref) state.Item {
	var item state.Item
	p := newPinning(v, stack, v.At, delaysRefresh(v, stack))
	for _, ref := range refs {
		changes, _ := p.add(ref)
		item = append(item, changes...)
	}
	return append(item, p.storeStack()...)
}

// pinning collects the new digests of one stack.
type pinning struct {
	v              *state.View
	stack          state.Stack
	now            time.Time
	awaitsSnapshot bool
	deployed       []string // the tags whose deployment begins
}

func newPinning(v *state.View, stack string, now time.Time, awaitsSnapshot bool) *pinning {
	return &pinning{v: v, stack: *lookup.Stack(v, stack), now: now, awaitsSnapshot: awaitsSnapshot}
}

func (r Ref) isOf(waiting state.Refresh) bool {
	return waiting.Service == r.Service && waiting.Container == r.Container
}

// isNew reports whether a container uses the image, and has or awaits another digest of it.
func isNew(v *state.View, stack string, ref Ref) bool {
	target := lookup.Service(v, state.ServiceKey(stack, ref.Service)).Target
	if c := v.ServiceSpec(target).Container(ref.Container); c == nil || c.Image != ref.Image || ref.Digest == "" {
		return false
	}
	waiting := lookup.Stack(v, stack).Refreshes
	if at := slices.IndexFunc(waiting, ref.isOf); at >= 0 {
		return waiting[at].Digest != ref.Digest
	}
	return ref.Digest != PinOf(v, stack, target, ref.Container)
}

// add pins a digest, or stores it until the snapshot or the jobs are done. Each replaces an earlier pending digest.
func (p *pinning) add(ref Ref) (item state.Item, isPinned bool) {
	v := p.v
	stack := p.stack.Name
	image := state.Image{Ref: ref.Image, Digest: ref.Digest}
	switch {
	case ref.Digest == "":
		return nil, false
	case !isNew(v, stack, ref), p.lacksFormat(ref.Service):
	case p.awaitsSnapshot:
		return state.Item{state.PendingImages.Set(pendingImageName(stack, ref), image)}, false
	case len(AwaitedJobs(v, stack, ref.Service)) > 0:
		p.stack.Refreshes = append(slices.DeleteFunc(slices.Clone(p.stack.Refreshes), ref.isOf), ref.asRefresh(p.now))
		p.deployed = append(p.deployed, ref.Image)
	default:
		target := lookup.Service(v, state.ServiceKey(stack, ref.Service)).Target
		item = state.Item{state.Set(PinKey(stack, target, ref.Container), image)}
	}
	return append(deletePendingImage(v, stack, ref), item...), len(item) > 0
}

// lacksFormat reports whether a service awaits jobs, and the log cannot store a digest meanwhile.
func (p *pinning) lacksFormat(service string) bool {
	return !canAwaitJobs(p.v) && len(AwaitedJobs(p.v, p.stack.Name, service)) > 0
}

func canAwaitJobs(v *state.View) bool { return max(v.Format, v.Readable("")) >= refreshesFormat }

// storeStack returns the change that records the deployment and the waiting digests, if there are any.
func (p *pinning) storeStack() state.Item {
	e, _ := p.v.Stacks.Get(p.stack.Name)
	hasBegun := deployment.RecordMovedTags(p.v, &p.stack, p.deployed, p.now)
	if !hasBegun && slices.Equal(p.stack.Refreshes, e.Value.Refreshes) {
		return nil
	}
	return state.Item{state.Put(p.stack.Name, e.Version, p.stack)}
}

// Refresh pins newly resolved digests and restarts the services whose images changed, after the jobs that they await.
// Any other job uses the new digest for its next run. It returns no items if every image is up to date.
// In a stack with beforeUpdate data, all that happens after a snapshot.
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
	var item state.Item
	var changed []string
	p := newPinning(v, stack, now, delay)
	jobs := JobsBefore(v, stack, refs, now)
	for key, e := range v.Services.Below(stack + "/") {
		if path := writtenFormerPath(v, key); path != "" {
			changed = append(changed, key+" keeps its images, because new tasks would delete what it has written to "+path)
			continue
		}
		name := key[len(stack)+1:]
		var own state.Item
		var tags []string
		for _, ref := range refs {
			if ref.Service != name {
				continue
			}
			if text := p.describe(ref, e.Value.Target); text != "" {
				changed = append(changed, text)
			}
			changes, isPinned := p.add(ref)
			own = append(own, changes...)
			if isPinned {
				tags = append(tags, ref.Image)
			}
		}
		if slices.ContainsFunc(refs, func(ref Ref) bool { return ref.Service == name }) {
			changed = append(changed, describeRolledBack(v, stack, &e.Value)...)
		}
		if len(jobs[name]) > 0 {
			changed = append(changed, key+" first waits for a run of "+state.ListSome(jobs[name]))
		}
		if len(own) == 0 {
			continue
		}
		if len(tags) > 0 && !v.ServiceSpec(e.Value.Target).Job() {
			p.deployed = append(p.deployed, tags...)
			e.Value.Restart++
			deployment.BeginRollout(&e.Value, now)
		}
		item = append(append(item, own...), state.Put(key, e.Version, e.Value))
	}
	if delay && len(changed) > 0 {
		changed = append(changed, deployment.SnapshotAwaited.Message)
	}
	message := cmp.Or(strings.Join(changed, "; "), "all images are up to date")
	if item = append(item, p.storeStack()...); len(item) == 0 {
		return nil, message
	}
	return []state.Item{item}, message
}

// describe says what a refresh does with a digest. It returns "" if the service has it.
func (p *pinning) describe(ref Ref, target string) string {
	key := state.ServiceKey(p.stack.Name, ref.Service)
	old := cmp.Or(PinOf(p.v, p.stack.Name, target, ref.Container), "unresolved")
	switch hasMoved := isNew(p.v, p.stack.Name, ref); {
	case !hasMoved && slices.ContainsFunc(p.stack.Refreshes, ref.isOf):
		return fmt.Sprintf("%s still waits for its jobs (see `gitopsctl status %s`)", key, p.stack.Name)
	case !hasMoved:
		return ""
	case p.lacksFormat(ref.Service):
		return key + " keeps its image, because its jobs can run first only once all nodes are upgraded"
	case old == ref.Digest:
		return fmt.Sprintf("%s: %s stays at %s", key, ref.Image, old)
	case len(rollout.Steps(p.v.ServiceSpec(target))) > 0:
		return fmt.Sprintf("%s: %s changes from %s to %s WITHOUT its canary or blue-green steps, which only a commit runs",
			key, ref.Image, old, ref.Digest)
	}
	return fmt.Sprintf("%s: %s changes from %s to %s", key, ref.Image, old, ref.Digest)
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

// describeRolledBack names the tags in Git that a refresh leaves out, because the service was rolled back from them.
func describeRolledBack(v *state.View, stack string, svc *state.Service) (texts []string) {
	for _, c := range v.ServiceSpec(svc.Bad).Containers {
		running := v.ServiceSpec(svc.Target).Container(c.Name)
		isOtherTag := running != nil && running.Image != c.Image && !strings.Contains(c.Image, "@") && !c.IsBuilt()
		if isOtherTag && !FollowsTag(&c) && PinOf(v, stack, svc.Bad, c.Name) != "" {
			texts = append(texts, fmt.Sprintf("%s/%s was rolled back from %s, which is not refreshed: commit a new tag, or add "+
				"its new digest to image:", stack, c.Name, c.Image))
		}
	}
	return texts
}
