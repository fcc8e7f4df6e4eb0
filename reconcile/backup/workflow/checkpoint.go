package workflow

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file decides when a checkpoint is due, and of which data.

// keptCheckpoints is how many checkpoints of working versions a volume has for each service that causes them.
const keptCheckpoints = 2

// skippedShared is why a database is left alone when one of its clients is updated.
const skippedShared = "holds a database that another stack uses"

// CheckpointTarget is one volume that a new image may migrate.
type CheckpointTarget struct {
	state.Copy
	Request api.CheckpointRequest
	// Part locates the volume.
	Part Part
	// Writers has the keys of the stack's services that write to it. They pause during the last pass.
	Writers []string
	// IsShared is set if another service can write to it.
	IsShared bool

	sharers []string // the keys of those services
}

// CheckpointFor returns the request for a task that has not started, or false if it brings no new image.
func CheckpointFor(v *state.View, t state.Task, digests map[string]string) (api.CheckpointRequest, bool) {
	request := api.CheckpointRequest{Task: t.ID}
	stack, rel := applied(v, t.Stack)
	svc, _ := v.Services.Get(t.Key())
	spec, stable := v.ServiceSpec(t.Spec), v.ServiceSpec(svc.Value.Stable)
	isUpdate := svc.Value.Step != state.StepDone && svc.Value.Bad == "" && t.Spec == svc.Value.Target
	if !isUpdate || !hasCheckpoints(v, stack, spec) || converge.IsOneOff(&t) {
		return request, false
	}
	for _, target := range targetsOf(v, t.Stack, spec) {
		request.IsInterim = request.IsInterim || migration.IsUnproven(v, stack, state.Keys(lastImages(v, t.Stack, target.Writers)))
	}
	if spec.Job() { // whatever its own image, it may migrate for another service
		before := stableRelease(v, stack)
		request.Previous = imagesOf(v.ServiceSpec(before.Services[t.Service]))
		return request, !stack.IsRollback() && !hasImages(v, rel, releaseImages(v, before))
	}

	previous := predecessorOf(v, t)
	if previous == nil { // it was stopped; after a failure or a rollback, the data may not be the stable version's
		request.Previous = imagesOf(stable)
		isKnown := request.Previous != "" && !svc.Value.Migrated && !stack.IsRollback()
		return request, isKnown && request.Previous != imagesOf(spec)
	}
	request.Previous = imagesOf(v.ServiceSpec(previous.Spec))
	request.IsInterim = request.IsInterim || request.Previous != imagesOf(stable) || hasNeverWorked(v, &svc.Value)
	if request.Previous != imagesOf(spec) {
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
	return svc.Probation.Crashed == svc.Stable && worked != nil && imagesOf(worked) != imagesOf(v.ServiceSpec(svc.Stable))
}

func hasCheckpoints(v *state.View, stack *state.Stack, spec *manifest.Service) bool {
	_, isPreview := state.ParentSource(stack.Source)
	return v.Format >= state.CopiesFormat && !isPreview && !spec.SkipsCheckpoints && spec.Schedule == nil &&
		!data.IsPlainProxy(spec)
}

func stableRelease(v *state.View, stack *state.Stack) *state.Release {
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
	for name, hash := range rel.Services {
		images[name] = imagesOf(v.ServiceSpec(hash))
	}
	return images
}

// hasImages reports whether those of the services that a release has use the given images.
func hasImages(v *state.View, rel *state.Release, images map[string]string) bool {
	for name, want := range images {
		if hash := rel.Services[name]; hash != "" && imagesOf(v.ServiceSpec(hash)) != want {
			return false
		}
	}
	return true
}

// CheckpointTargets returns what to copy before a task starts: its own data, and its stack's databases on any node.
func CheckpointTargets(v *state.View, request api.CheckpointRequest) (targets []CheckpointTarget) {
	e, _ := v.Tasks.Get(request.Task)
	t := e.Value
	stack, _ := applied(v, t.Stack)
	spec := v.ServiceSpec(t.Spec)
	isInterim := request.IsInterim || migration.IsOlderImage(v, t.Stack, spec, request.Previous)
	isUpdatedDatabase := func(key string) bool { return isSharedDatabase(v, key) && isBeingUpdated(v, key) }
	for _, target := range targetsOf(v, t.Stack, spec) {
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

func isSharedDatabase(v *state.View, key string) bool {
	return len(migration.ForeignClients(v, key)) > 0
}

// isBeingUpdated reports whether a service has yet to finish its rollout to the applied release.
func isBeingUpdated(v *state.View, key string) bool {
	stack, name, _ := strings.Cut(key, "/")
	_, rel := applied(v, stack)
	svc, _ := v.Services.Get(key)
	return svc.Value.Step != state.StepDone || svc.Value.Target != rel.Services[name] && svc.Value.Bad != rel.Services[name]
}

// lastImages returns the deployed images of some services of a stack, and of their clients. For one whose new image has
// started already, as when its own checkpoint has failed, it returns that.
func lastImages(v *state.View, name string, writers []string) map[string]string {
	images := map[string]string{}
	isWriter := func(key string) bool { return slices.Contains(writers, key) }
	for _, m := range membersOf(v, name) {
		svc, _ := v.Services.Get(m.key())
		hash := svc.Value.Stable
		if m.spec.Job() {
			hash = stableRelease(v, m.stack).Services[m.spec.Name]
		}
		isOfDeployment := func(t state.Task) bool {
			return t.Spec == svc.Value.Target && !t.Made.Before(m.stack.Outcome.Started) && migration.HasStarted(v, t)
		}
		if hash != "" && slices.ContainsFunc(TasksOf(v, []string{m.key()}), isOfDeployment) {
			hash = svc.Value.Target
		}
		if hash != "" && (isWriter(m.key()) || slices.ContainsFunc(migration.DatabasesOf(v, name, m.spec), isWriter)) {
			images[m.spec.Name] = imagesOf(v.ServiceSpec(hash))
		}
	}
	return images
}

// targetsOf returns the volumes on all nodes that a service writes, itself or through a database of its stack.
func targetsOf(v *state.View, name string, spec *manifest.Service) (targets []CheckpointTarget) {
	stack, rel := applied(v, name)
	members := []member{{stack: stack, rel: rel, spec: spec}}
	databases := migration.DatabasesOf(v, name, spec)
	for _, m := range membersOf(v, name) {
		if slices.Contains(databases, m.key()) {
			members = append(members, m)
		}
	}
	c := &coverage{v: v}
	mustKeepRunning := func(key string) bool { return key != members[0].key() && isSharedDatabase(v, key) }
	for i, m := range members {
		var written Group
		for _, e := range v.Volumes.All() {
			if c.mayMigrate(m, e.Value) {
				written = append(written, e.Value)
			}
		}
		for _, vol := range written {
			isOuter := func(o state.Volume) bool {
				return o.Node == vol.Node && volumes.ContainsVolume(o, vol) && !volumes.ContainsVolume(vol, o)
			}
			isListed := func(t CheckpointTarget) bool { return Key(t.Volume) == Key(vol) }
			if !slices.ContainsFunc(written, isOuter) && !slices.ContainsFunc(targets, isListed) {
				target := c.targetOf(m, vol)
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

// mayMigrate reports whether a service writes to a volume that is more than logs.
func (c *coverage) mayMigrate(m member, vol state.Volume) bool {
	isOfImage := vol.Kind == manifest.MountAnonymous && vol.Stack == m.stack.Name && vol.Service == m.spec.Name
	if !isOfImage && !m.writes(vol) || vol.Removing != nil || vol.Unwritten {
		return false
	}
	host := HostPathOf(c.v, vol)
	isDisposable := manifest.IsWithin(host, "/var/log") || host == "/var/cache"
	return !isDisposable && c.usesCopy(m, vol)
}

func (c *coverage) targetOf(m member, vol state.Volume) CheckpointTarget {
	t := CheckpointTarget{Copy: state.Copy{
		Kind: state.CopyCheckpoint, Source: m.stack.Source, Stack: m.stack.Name, Service: m.spec.Name, Volume: vol,
	}}
	t.Part = CopyPart(c.v, &t.Copy)
	host := t.Part.HostPaths[vol.Name]
	hasForeignWriter := slices.ContainsFunc(c.writersOf(vol), func(w member) bool { return w.stack.Name != m.stack.Name })
	for _, key := range (&Operation{Kind: Restore}).usersIn(c.v, t.Part, vol) {
		svc, _ := c.v.Services.Get(key)
		name, _, _ := strings.Cut(key, "/")
		stack, rel := applied(c.v, name)
		mayWrite := func(hash string) bool {
			return member{stack: stack, rel: rel, spec: c.v.ServiceSpec(hash)}.mayWrite(c.v, vol, host)
		}
		if key != m.key() && !mayWrite(svc.Value.Target) && !mayWrite(svc.Value.Stable) {
			continue
		}
		if key != m.key() {
			t.IsShared = true
			t.sharers = append(t.sharers, key)
		}
		if name == t.Stack {
			t.Writers = append(t.Writers, key)
		}
	}
	switch {
	case strings.HasPrefix(host, "/tmp/"):
		t.Skipped = "is in /tmp"
	case host != "" && hostpath.IsUnsaved(host):
		t.Skipped = state.SkippedSystemPath
	case host == "" && !volumes.IsPortable(&m.rel.Stack, vol):
		t.Skipped = "is provided by a volume driver"
	case hasForeignWriter:
		t.Skipped = "is also written by another stack"
	case m.spec.SkipsCheckpoints:
		t.Skipped = "has checkpoint: false"
	}
	return t
}

// mayWrite reports whether a service that mounts a volume, or a path in or around it, may do more than read.
func (m member) mayWrite(v *state.View, vol state.Volume, host string) bool {
	host = realPath(v, vol.Node, host)
	for container, mount := range mountsOf(m.spec) {
		own := state.Volume{Kind: mount.VolumeKind(), Name: data.VolumeName(m.stack.Name, container, vol.Slot, mount)}
		path := realPath(v, vol.Node, m.rel.Stack.HostPathOf(mount.Kind, mount.Source))
		isOnPath := host != "" && path != "" && (manifest.IsWithin(path, host) || manifest.IsWithin(host, path))
		if !mount.ReadOnly && (isOnPath || volumes.ContainsVolume(own, vol) || volumes.ContainsVolume(vol, own)) {
			return true
		}
	}
	return vol.Kind == manifest.MountAnonymous // volumes_from has no mount of its own
}

// CopyPart returns the part that reads or restores the volume of a copy. It leaves out the data in a host path that has
// a record of its own.
func CopyPart(v *state.View, c *state.Copy) Part {
	stack, rel := applied(v, c.Stack)
	vol := c.Volume
	part := Part{Node: vol.Node, Slot: vol.Slot, Volumes: []state.Volume{vol}, Copy: c.ID}
	part.BackupOrigin = state.BackupOrigin{Source: stack.Source, Service: c.Service, DataRoot: rel.Stack.DataRoot}
	part.Snapshot.Time = c.Taken
	if host := HostPathOf(v, vol); host != "" {
		part.HostPaths = map[string]string{vol.Name: host}
		part.leaveOut(vol, (&coverage{v: v}).innerData(vol.Node, host))
	}
	return part
}

// SharedStorageOf returns a container path at which a service writes to a file server, or "".
func SharedStorageOf(v *state.View, stack string, spec *manifest.Service) string {
	_, rel := applied(v, stack)
	for _, m := range mountsOf(spec) {
		if !m.ReadOnly && rel.Stack.KindOfMount(m) == manifest.DataShared {
			return m.Target
		}
	}
	return ""
}
