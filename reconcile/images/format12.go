package images

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/internal/transition"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the refresh of log formats up to 12, which overwrites the pins of the running specs and restarts them.
// The old digest stays pinned until a beforeUpdate snapshot exists and the awaited jobs have run, so no task can get
// the new one earlier.

// UsesPins reports whether a refresh of a stack takes this path: the log cannot store digests in specs, or an earlier
// refresh has yet to finish.
func UsesPins(v *state.View, s *state.Stack) bool {
	waiting, _ := Pending(v, s.Name)
	return v.Format < state.DigestsFormat || len(s.Refreshes) > 0 || len(waiting) > 0
}

// runningRelease returns a release with the targets of a stack's services.
func runningRelease(v *state.View, stack string) *state.Release {
	release := &state.Release{Services: map[string]string{}}
	for key, e := range v.Services.Below(stack + "/") {
		if !e.Value.Removing {
			release.Services[key[len(stack)+1:]] = e.Value.Target
		}
	}
	return release
}

// RefreshPins pins newly resolved digests and restarts the services whose images changed, after the jobs that they
// await. Any other job uses the new digest for its next run.
func RefreshPins(v *state.View, req Request, now time.Time) (r Result, err error) {
	if req.IsCanary {
		return r, errors.New("--canary works only once all nodes are upgraded, and earlier refreshes have finished")
	}
	awaited := JobsBefore(v, req.Stack, req.Images, now)
	for _, service := range state.Keys(awaited) {
		r.Jobs = append(r.Jobs, awaited[service]...)
		r.Covered = append(r.Covered, service)
	}
	var refreshed, pinned []Ref
	for i, ref := range req.Images {
		if len(Pin(v, req.Stack, req.Images[i:i+1])) > 0 {
			r.Replaced = append(r.Replaced, ref.Service)
		}
		if awaitsJobs := slices.Contains(r.Covered, ref.Service); !req.IsRestart || awaitsJobs && !req.IsFresh {
			refreshed = append(refreshed, ref)
		} else {
			pinned = append(pinned, ref)
		}
	}
	items, message := applyRefresh(v, req.Stack, refreshed, now, delaysRefresh(v, req.Stack))
	r.Changes = append(Pin(v, req.Stack, pinned), slices.Concat(items...)...)
	r.Message = cmp.Or(message, req.idleMessage())
	return r, nil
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
			transition.Restart(&e.Value, now)
		}
		item = append(append(item, own...), state.Put(key, e.Version, e.Value))
	}
	if delay && len(changed) > 0 {
		changed = append(changed, deployment.SnapshotAwaited.Message)
	}
	message := strings.Join(changed, "; ")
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

// JobsBefore maps each service that gets one of the digests only after its jobs to those that will run again.
func JobsBefore(v *state.View, stack string, refs []Ref, now time.Time) map[string][]string {
	var refreshes []state.Refresh
	for _, ref := range refs {
		refreshes = append(refreshes, ref.asRefresh(now))
	}
	jobs := map[string][]string{}
	for _, ref := range refs {
		if canAwaitJobs(v) && isNew(v, stack, ref) && len(AwaitedJobs(v, stack, ref.Service)) > 0 {
			jobs[ref.Service] = WaitOf(v, stack, ref.Service, refreshes).outdated
		}
	}
	return jobs
}

func (r Ref) asRefresh(now time.Time) state.Refresh {
	return state.Refresh{Service: r.Service, Container: r.Container, Image: r.Image, Digest: r.Digest, At: now}
}

func pendingImageName(stack string, ref Ref) string {
	return state.ServiceKey(stack, ref.Service) + "/" + ref.Container
}

// deletePendingImage returns the change that cancels a container's waiting refresh, if it has one.
func deletePendingImage(v *state.View, stack string, ref Ref) state.Item {
	name := pendingImageName(stack, ref)
	if e, ok := state.PendingImages.Get(v, name); ok {
		return state.Item{state.PendingImages.Delete(name, e.Version)}
	}
	return nil
}

// Pending returns a stack's waiting refreshes, and separately those that a rollback, an update
// or a removal has made obsolete.
func Pending(v *state.View, name string) (waiting, obsolete []Ref) {
	for key, e := range state.PendingImages.Below(v, name+"/") {
		ref := Ref{Image: e.Value.Ref, Digest: e.Value.Digest}
		ref.Service, ref.Container, _ = strings.Cut(key[len(name)+1:], "/")
		if isObsolete(v, lookup.Stack(v, name), ref, e.At) {
			obsolete = append(obsolete, ref)
		} else {
			waiting = append(waiting, ref)
		}
	}
	return waiting, obsolete
}

func isObsolete(v *state.View, stack *state.Stack, ref Ref, requested time.Time) bool {
	isRolledBack := stack.Pinned != nil && !requested.After(stack.Outcome.Started)
	return isRolledBack || !keepsImage(v, stack, ref)
}

// keepsImage reports whether a container uses an image, and would inherit its digest in the applied
// release.
func keepsImage(v *state.View, stack *state.Stack, ref Ref) bool {
	if stack.Applied == nil || stack.Removing {
		return false
	}
	svc, _ := v.Services.Get(state.ServiceKey(stack.Name, ref.Service))
	want := lookup.Release(v, stack.Applied).Services[ref.Service]
	if want == svc.Value.Bad || want == "" {
		want = svc.Value.Target
	}
	old := v.ServiceSpec(svc.Value.Target)
	next := v.ServiceSpec(want)
	usesImage := func(c *manifest.Container) bool { return c != nil && c.Image == ref.Image }
	c := next.Container(ref.Container)
	if !usesImage(c) || !usesImage(old.Container(ref.Container)) {
		return false
	}
	return !FollowsTag(c) || manifest.EffectOf(old, next) != manifest.Replace
}

// OpenUpdateGate returns the changes that start the update and the refreshes that a snapshot covers.
// Commit them together with the release of the snapshot's holds, so that services restart only once.
func OpenUpdateGate(v *state.View, stack string, gate state.UpdateGate, now time.Time) state.Item {
	covered, _ := Pending(v, stack)
	covered = slices.DeleteFunc(covered, func(ref Ref) bool { return !slices.Contains(gate.Digests, ref.Digest) })
	items, _ := applyRefresh(v, stack, covered, now, false)
	return append(slices.Concat(items...), state.UpdateGates.Set(stack, gate))
}

// ResolvePending cancels obsolete refreshes, and starts those that no longer need a snapshot.
func ResolvePending(v *state.View, now time.Time) (items []state.Item) {
	stacks := map[string]bool{}
	for name := range state.PendingImages.All(v) {
		stacks[lookup.StackName(name)] = true
	}
	for _, stack := range state.Keys(stacks) {
		waiting, obsolete := Pending(v, stack)
		for _, ref := range obsolete {
			items = append(items, deletePendingImage(v, stack, ref))
		}
		if !delaysRefresh(v, stack) {
			started, _ := applyRefresh(v, stack, waiting, now, false)
			items = append(items, started...)
		}
	}
	return items
}

// delaysRefresh reports whether new digests in a stack must wait for a snapshot.
func delaysRefresh(v *state.View, stack string) bool {
	return deployment.HasProtectedData(v, lookup.Stack(v, stack))
}

// HasPending reports whether a refresh of a service is waiting.
func HasPending(v *state.View, stack, service string) bool {
	if v.Records.Len() == 0 { // called for every service, so avoid building a key
		return false
	}
	for range state.PendingImages.Below(v, state.ServiceKey(stack, service)+"/") {
		return true
	}
	return false
}
