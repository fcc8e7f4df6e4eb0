// Package checkpoint decides which data is copied before a new image starts, and what `rollback --with-data` restores.
// A status takes its advice from the same plan.
package checkpoint

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides when a checkpoint is due, and of which data.

// keptCheckpoints is how many checkpoints of working versions a volume has for each service that causes them.
const keptCheckpoints = 2

// WholeCopyBytes is the size up to which a directory is copied whole. A larger one has its databases copied, and most
// other files listed.
const WholeCopyBytes = 4 << 30

// skippedShared is why a database is left alone when one of its clients is updated.
const skippedShared = "holds a database that another stack uses"

// Target is one volume that a new image may migrate.
type Target struct {
	state.Copy
	Request volumes.CheckpointRequest
	// Part locates the volume.
	Part volumes.Part
	// Writers has the keys of the stack's services that write to it. They pause during the last pass.
	Writers []string
	// IsShared is set if another service can write to it.
	IsShared bool
	// HasJoinedWriter is set if one of them is in the updated task, and keeps running.
	HasJoinedWriter bool

	Sharers []string // the keys of those services
}

// RequestFor returns the request for a task that has not started, or false if it brings no new image.
func RequestFor(v *state.View, t state.Task, digests map[string]string) (volumes.CheckpointRequest, bool) {
	request := volumes.CheckpointRequest{Task: t.ID}
	stack, rel := coverage.Applied(v, t.Stack)
	svc, _ := v.Services.Get(t.Key())
	spec, stable := v.ServiceSpec(t.Spec), v.ServiceSpec(svc.Value.Stable)
	isUpdate := svc.Value.Step != state.StepDone && svc.Value.Bad == "" && t.Spec == svc.Value.Target
	if !isUpdate || !HasCheckpoints(v, stack, spec) || converge.IsOneOff(&t) {
		return request, false
	}
	for _, target := range TargetsOfPart(v, t.Stack, spec, t.Renewing) {
		request.IsInterim = request.IsInterim || migration.IsUnproven(v, stack, state.Keys(lastImages(v, t.Stack, target.Writers)))
	}
	if spec.Job() { // whatever its own image, it may migrate for another service
		before := StableRelease(v, stack)
		request.Previous = coverage.ImagesOf(v.ServiceSpec(before.Services[t.Service]))
		return request, !stack.IsRollback() && !HasImages(v, rel, releaseImages(v, before))
	}

	previous := predecessorOf(v, t)
	if len(t.Renewing) > 0 { // its report still has the digests of the old containers
		previous = &state.Task{ID: t.ID, Spec: t.Renewals[t.Renewing[0]].From}
	}
	if previous == nil { // it was stopped; after a failure or a rollback, the data may not be the stable version's
		request.Previous = coverage.ImagesOf(stable)
		isKnown := request.Previous != "" && !svc.Value.Migrated && !stack.IsRollback()
		return request, isKnown && request.Previous != coverage.ImagesOf(spec)
	}
	request.Previous = coverage.ImagesOf(v.ServiceSpec(previous.Spec))
	request.IsInterim = request.IsInterim || request.Previous != coverage.ImagesOf(stable) || hasNeverWorked(v, &svc.Value)
	if request.Previous != coverage.ImagesOf(spec) {
		return request, true
	}
	report, _ := v.Reports.Get(previous.ID)
	for _, name := range state.Keys(digests) {
		if was := report.Value.Images[name]; was != "" && was != digests[name] { // a tag has moved
			request.Previous += "@" + was
			return request, true
		}
	}
	return request, false
}

// hasNeverWorked reports whether the stable images of a service have crashed ever since they replaced others.
func hasNeverWorked(v *state.View, svc *state.Service) bool {
	worked := v.FindSpec(svc.Probation.Worked)
	return svc.Probation.Crashed == svc.Stable && worked != nil &&
		coverage.ImagesOf(worked) != coverage.ImagesOf(v.ServiceSpec(svc.Stable))
}

// HasCheckpoints reports whether the data of a service is copied before its image changes.
func HasCheckpoints(v *state.View, stack *state.Stack, spec *manifest.Service) bool {
	_, isPreview := state.ParentSource(stack.Source)
	return v.Format >= state.CopiesFormat && !isPreview && !spec.SkipsCheckpoints && spec.Schedule == nil &&
		!data.IsPlainProxy(spec)
}

// StableRelease returns the last release of a stack that has worked, which is empty if there is none.
func StableRelease(v *state.View, stack *state.Stack) *state.Release {
	rel, _ := v.Releases.Get(cmp.Or(stack.Stable, &state.Applied{}).Release)
	return &rel.Value
}

// predecessorOf returns the last task that has run in a task's slot, or nil.
func predecessorOf(v *state.View, t state.Task) (last *state.Task) {
	for _, e := range v.TasksIn(state.SlotKey(t.Key(), t.Slot)) {
		isLater := e.Value.Gen < t.Gen && (last == nil || e.Value.Gen > last.Gen)
		if isLater && migration.HasStarted(v, e.Value) {
			last = &e.Value
		}
	}
	return last
}

func releaseImages(v *state.View, rel *state.Release) map[string]string {
	images := map[string]string{}
	for _, name := range rel.Names() {
		images[name] = coverage.ImagesOf(v.ServiceSpec(rel.Services[name]))
	}
	return images
}

// HasImages reports whether those of the services that a release has use the given images.
func HasImages(v *state.View, rel *state.Release, images map[string]string) bool {
	for _, name := range state.Keys(images) {
		if hash := rel.Services[name]; hash != "" && coverage.ImagesOf(v.ServiceSpec(hash)) != images[name] {
			return false
		}
	}
	return true
}

// Targets returns what to copy before a task starts: its own data, and its stack's databases on any node.
func Targets(v *state.View, request volumes.CheckpointRequest) (targets []Target) {
	e, _ := v.Tasks.Get(request.Task)
	t := e.Value
	stack, _ := coverage.Applied(v, t.Stack)
	spec := v.ServiceSpec(t.Spec)
	isInterim := request.IsInterim || migration.IsOlderImage(v, t.Stack, spec, request.Previous)
	isUpdatedDatabase := func(key string) bool { return IsSharedDatabase(v, key) && isBeingUpdated(v, key) }
	for _, target := range TargetsOfPart(v, t.Stack, spec, t.Renewing) {
		isOwn := target.Volume.Node == t.Node && volumes.MountsVolume(t, spec, target.Volume)
		takesItsOwn := target.Skipped == skippedShared && slices.ContainsFunc(target.Writers, isUpdatedDatabase)
		if !isOwn && !target.IsIndirect || takesItsOwn && target.IsIndirect {
			continue
		}
		target.ID = manifest.Hash([]any{t.Stack, stack.Outcome.Started})[:12]
		target.Created = stack.Outcome.Started
		target.Task = t.ID
		target.Request = request
		target.IsInterim = isInterim
		target.Images = lastImages(v, t.Stack, target.Writers)
		if request.Previous != "" {
			target.Images[t.Service] = request.Previous
		}
		if o, isKnown := migration.DeployedBefore(v, &target.Copy); isKnown {
			target.Release = o.Release
		}
		targets = append(targets, target)
	}
	return targets
}

// IsSharedDatabase reports whether a service is a database with clients in other stacks.
func IsSharedDatabase(v *state.View, key string) bool {
	return len(migration.ForeignClients(v, key)) > 0
}

// BelongsToDatabase reports whether a service that is a database writes to a volume.
func BelongsToDatabase(v *state.View, vol state.Volume) bool {
	return slices.ContainsFunc(coverage.New(v).WritersOf(vol), func(m coverage.Member) bool {
		return migration.IsDatabase(v, m.Key(), m.Spec)
	})
}

// isBeingUpdated reports whether a service has yet to finish its rollout to the applied release.
func isBeingUpdated(v *state.View, key string) bool {
	stack, name, _ := strings.Cut(key, "/")
	_, rel := coverage.Applied(v, stack)
	svc, _ := v.Services.Get(key)
	return svc.Value.Step != state.StepDone || svc.Value.Target != rel.Services[name] && svc.Value.Bad != rel.Services[name]
}

// lastImages returns the deployed images of some services of a stack, and of their clients. For one whose new image has
// started already, as when its own checkpoint has failed, it returns that.
func lastImages(v *state.View, name string, writers []string) map[string]string {
	images := map[string]string{}
	isWriter := func(key string) bool { return slices.Contains(writers, key) }
	for _, m := range coverage.MembersOf(v, name) {
		svc, _ := v.Services.Get(m.Key())
		hash := svc.Value.Stable
		if m.Spec.Job() {
			hash = StableRelease(v, m.Stack).Services[m.Spec.Name]
		}
		isOfDeployment := func(t state.Task) bool {
			return t.Spec == svc.Value.Target && !t.Made.Before(m.Stack.Outcome.Started) && migration.HasStarted(v, t)
		}
		if hash != "" && slices.ContainsFunc(coverage.TasksOf(v, []string{m.Key()}), isOfDeployment) {
			hash = svc.Value.Target
		}
		if hash != "" && (isWriter(m.Key()) || slices.ContainsFunc(migration.DatabasesOf(v, name, m.Spec), isWriter)) {
			images[m.Spec.Name] = coverage.ImagesOf(v.ServiceSpec(hash))
		}
	}
	return images
}

// TargetsOf returns the volumes on all nodes that a service writes, itself or through a database of its stack.
func TargetsOf(v *state.View, name string, spec *manifest.Service) (targets []Target) {
	stack, rel := coverage.Applied(v, name)
	members := []coverage.Member{{Stack: stack, Release: rel, Spec: spec}}
	databases := migration.DatabasesOf(v, name, spec)
	for _, m := range coverage.MembersOf(v, name) {
		if slices.Contains(databases, m.Key()) {
			members = append(members, m)
		}
	}
	c := coverage.New(v)
	mustKeepRunning := func(key string) bool { return key != members[0].Key() && IsSharedDatabase(v, key) }
	for i, m := range members {
		var written volumes.Group
		for _, e := range v.Volumes.All() {
			if c.MayMigrate(m, e.Value) {
				written = append(written, e.Value)
			}
		}
		for _, vol := range written {
			isOuter := func(o state.Volume) bool {
				return o.Node == vol.Node && volumes.ContainsVolume(o, vol) && !volumes.ContainsVolume(vol, o)
			}
			isListed := func(t Target) bool { return volumes.Key(t.Volume) == volumes.Key(vol) }
			if !slices.ContainsFunc(written, isOuter) && !slices.ContainsFunc(targets, isListed) {
				target := targetOf(c, m, vol)
				target.IsIndirect = i > 0
				if target.Skipped == "" && slices.ContainsFunc(target.Writers, mustKeepRunning) {
					target.Skipped = skippedShared
				}
				targets = append(targets, target)
			}
		}
	}
	return targets
}

// TargetsOfPart is [TargetsOf] for an update that replaces only some containers. What the others write too is shared.
func TargetsOfPart(v *state.View, name string, spec *manifest.Service, containers []string) []Target {
	targets := TargetsOf(v, name, spec.Only(containers))
	stack, rel := coverage.Applied(v, name)
	for i := 0; len(containers) > 0 && i < len(spec.Containers); i++ {
		neighbor := spec.Containers[i].Name
		if slices.Contains(containers, neighbor) {
			continue
		}
		targets = slices.DeleteFunc(targets, func(t Target) bool {
			return t.Volume.Kind == manifest.MountAnonymous && strings.HasPrefix(t.Volume.Name, data.SlotVolumes(name, neighbor, t.Volume.Slot))
		})
		m := coverage.Member{Stack: stack, Release: rel, Spec: spec.Only([]string{neighbor})}
		for k := range targets {
			t := &targets[k]
			if t.Volume.Kind != manifest.MountAnonymous && m.MayWrite(v, t.Volume, t.Part.HostPaths[t.Volume.Name]) {
				t.IsShared, t.HasJoinedWriter = true, true
				t.Sharers = append(t.Sharers, state.ServiceKey(name, neighbor))
			}
		}
	}
	return targets
}

func targetOf(c *coverage.Index, m coverage.Member, vol state.Volume) Target {
	t := Target{Copy: state.Copy{
		Kind: state.CopyCheckpoint, Source: m.Stack.Source, Stack: m.Stack.Name, Service: m.Spec.Name, Volume: vol,
	}}
	t.Part = CopyPart(c.View, &t.Copy)
	host := t.Part.HostPaths[vol.Name]
	hasForeignWriter := slices.ContainsFunc(c.WritersOf(vol), func(w coverage.Member) bool { return w.Stack.Name != m.Stack.Name })
	for _, key := range coverage.UsersIn(c.View, &volumes.Operation{Kind: volumes.Restore}, t.Part, vol) {
		svc, _ := c.View.Services.Get(key)
		name, _, _ := strings.Cut(key, "/")
		stack, rel := coverage.Applied(c.View, name)
		mayWrite := func(hash string) bool {
			return coverage.Member{Stack: stack, Release: rel, Spec: c.View.ServiceSpec(hash)}.MayWrite(c.View, vol, host)
		}
		if key != m.Key() && !mayWrite(svc.Value.Target) && !mayWrite(svc.Value.Stable) {
			continue
		}
		if key != m.Key() {
			t.IsShared = true
			t.Sharers = append(t.Sharers, key)
		}
		if name == t.Stack {
			t.Writers = append(t.Writers, key)
		}
	}
	switch {
	case strings.HasPrefix(host, "/tmp/"):
		t.Skipped = "is in /tmp"
	case host != "" && volumes.IsUnsavedPath(host):
		t.Skipped = state.SkippedSystemPath
	case host == "" && !volumes.IsPortable(&m.Release.Stack, vol):
		t.Skipped = "is provided by a volume driver"
	case hasForeignWriter:
		t.Skipped = "is also written by another stack"
	case m.Spec.SkipsCheckpoints:
		t.Skipped = "has checkpoint: false"
	}
	return t
}

// CopyPart returns the part that reads or restores the volume of a copy. It leaves out the data in a host path that has
// a record of its own.
func CopyPart(v *state.View, c *state.Copy) volumes.Part {
	stack, rel := coverage.Applied(v, c.Stack)
	vol := c.Volume
	part := volumes.Part{Node: vol.Node, Slot: vol.Slot, Volumes: []state.Volume{vol}, Copy: c.ID}
	part.BackupOrigin = state.BackupOrigin{Source: stack.Source, Service: c.Service, DataRoot: rel.Stack.DataRoot}
	part.Snapshot.Time = c.Taken
	if host := coverage.HostPathOf(v, vol); host != "" {
		part.HostPaths = map[string]string{vol.Name: host}
		part.LeaveOut(vol, coverage.New(v).InnerData(vol.Node, host))
	}
	return part
}

// SharedStorageOf returns a container path at which a service writes to a file server, or "".
func SharedStorageOf(v *state.View, stack string, spec *manifest.Service) string {
	_, rel := coverage.Applied(v, stack)
	for _, m := range coverage.MountsOf(spec) {
		if !m.ReadOnly && rel.Stack.KindOfMount(m) == manifest.DataShared {
			return m.Target
		}
	}
	return ""
}
