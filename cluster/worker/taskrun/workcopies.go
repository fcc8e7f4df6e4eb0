package taskrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/cluster/disk/writablemount"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// WorkCopyKey identifies the work copy behind a mount.
func WorkCopyKey(stack string, m manifest.Mount) writablemount.Key {
	return writablemount.Key{Stack: stack, Source: m.Source, IsDir: m.Dir}
}

// acquireWorkCopy returns the path of the copy that a new container mounts. all are the container's mounts.
func (j *Job) acquireWorkCopy(
	ctx context.Context, c *manifest.Container, img runtime.Image, m manifest.Mount, all []runtime.HostMount,
) (string, error) {
	runtime.BeginCall(ctx, catalog.TaskPreparing, "copying repository files for %s", m.Target)
	_, isPreview := state.ParentSource(j.Source)
	isWriter := func(service string) bool {
		svc, _ := j.View.Services.Get(state.ServiceKey(j.Task.Stack, service))
		stack, _ := j.View.Stacks.Get(j.Task.Stack)
		hash := svc.Value.Target
		if stack.Value.Applied != nil && svc.Value.Bad == "" { // its update or removal may still be due
			release, _ := j.View.Releases.Get(stack.Value.Applied.Release)
			hash = release.Value.Services[service]
		}
		return slices.ContainsFunc(j.View.ServiceSpec(hash).Containers, func(c manifest.Container) bool {
			return slices.ContainsFunc(c.AllMounts(), func(o manifest.Mount) bool { return o.Checkout && !o.ReadOnly && o.Source == m.Source })
		})
	}
	request := writablemount.Request{
		Key: WorkCopyKey(j.Task.Stack, m), Task: j.Task.ID, Version: j.versionOf(ctx, c, m), IsTemporary: isPreview,
		Team: team.Of(j.Source), Service: j.Task.Service, IsWriter: isWriter,
		IsPeer: func(task string) bool {
			t, _ := j.View.Tasks.Get(task)
			return t.Value.Service == j.Task.Service || !isWriter(t.Value.Service)
		},
	}
	for _, other := range all {
		if rel, isNested := strings.CutPrefix(other.Target, m.Target+"/"); isNested {
			request.Version.MountPoints = append(request.Version.MountPoints, rel)
		}
	}
	if users, ok := j.cfg.Runtime.(runtime.UserResolver); ok && !m.ReadOnly {
		var err error
		if request.Owner.UID, request.Owner.GID, err = users.ResolveUser(ctx, c, img.Digest); err != nil {
			return "", err
		}
	}
	return j.WorkCopies.Acquire(request, j.WorkCopyTasks(ctx, request.Key, ""))
}

func (h *Host) versionOf(ctx context.Context, c *manifest.Container, m manifest.Mount) writablemount.Version {
	v := writablemount.Version{Digest: m.Digest, Fetch: func() (string, error) {
		return h.cfg.Content.Materialise(ctx, m.Digest, m.Dir, m.Mode&0o111 != 0)
	}}
	if !m.Dir && m.Digest != "" { // a mounted file may differ only in its mode
		v.Digest += fmt.Sprintf("-%o", m.Mode)
	}
	add := func(target string) {
		if rel, isNested := strings.CutPrefix(target, m.Target+"/"); isNested {
			v.MountPoints = append(v.MountPoints, rel)
		}
	}
	for _, other := range c.AllMounts() {
		add(other.Target)
	}
	for _, secret := range c.Secrets {
		if secret.CopyInto == "" {
			add(secret.Target)
		}
	}
	v.Stored = h.storedFilesOf(c, m)
	return v
}

// WorkCopyTasks describes the users of a mounted path. leaving is a task whose containers were just removed, or "".
func (h *Host) WorkCopyTasks(ctx context.Context, key writablemount.Key, leaving string) writablemount.Tasks {
	isLive := func(id string) bool {
		view := h.cfg.Log.View()
		t, isKnown := view.Tasks.Get(id)
		r, _ := view.Reports.Get(id)
		mayRun := isKnown && t.Value.Node == h.cfg.Node && t.Value.Ended.IsZero() && r.Value.Phase != state.PhaseGone
		return id != leaving && (mayRun || slices.Contains(slices.Collect(maps.Values(h.RunningContainers())), id))
	}
	newest := func(ids []string) (v writablemount.Version, found bool) {
		view := h.cfg.Log.View()
		for i, task := range newestFirst(view, ids) {
			spec, _ := view.Specs.Get(task.Spec)
			svc, _ := view.Services.Get(task.Key())
			stack, _ := view.Stacks.Get(task.Stack)
			for _, c := range spec.Value.Service.StartOrder() {
				for _, m := range c.AllMounts() {
					if !m.Checkout || WorkCopyKey(task.Stack, m) != key {
						continue
					}
					stored := addStoredFiles(v.Stored, h.storedFilesOf(c, m)) // another mount may cover one in the newest task
					if i == 0 {
						v, found = h.versionOf(ctx, c, m), true
						v.IsRollback = svc.Value.Bad != "" && svc.Value.Bad != task.Spec || stack.Value.Pinned != nil
					}
					v.Stored = stored
				}
			}
		}
		return v, found
	}
	return writablemount.Tasks{IsLive: isLive, Newest: newest}
}

// newestFirst returns those of some tasks that are not to stop.
func newestFirst(view *state.View, ids []string) (tasks []state.Task) {
	for _, id := range ids {
		if e := view.Tasks.Ref(id); e != nil && e.Value.Desired != state.DesiredStop {
			tasks = append(tasks, e.Value)
		}
	}
	slices.SortFunc(tasks, func(a, b state.Task) int {
		return cmp.Or(b.Made.Compare(a.Made), cmp.Compare(view.Tasks.Ref(b.ID).Version, view.Tasks.Ref(a.ID).Version))
	})
	return tasks
}

// settleWorkCopies brings the task's copies up to date before it starts, or after it was removed.
func (j *Job) settleWorkCopies(ctx context.Context, isStarting bool) error {
	starting, leaving := j.Task.ID, ""
	if !isStarting {
		starting, leaving = leaving, starting
	}
	var errs []error
	for i := range j.Task.Spec.Containers {
		for _, m := range j.Task.Spec.Containers[i].AllMounts() {
			if m.Kind == manifest.MountData && isStarting {
				errs = append(errs, j.placeDataFile(&j.Task.Spec.Containers[i], m, nil))
			}
			if key := WorkCopyKey(j.Task.Stack, m); m.Checkout {
				var err error
				if isStarting {
					err = j.takeSeed(ctx, &j.Task.Spec.Containers[i], m)
				}
				if err == nil {
					err = j.WorkCopies.Settle(key, starting, j.WorkCopyTasks(ctx, key, leaving))
				}
				if err != nil {
					errs = append(errs, fmt.Errorf("mount %s: %w", m.Target, err))
				}
				j.recordFirstWrite(ctx, key)
			}
		}
	}
	return errors.Join(errs...)
}

// takeSeed keeps the other files of a directory whose seed a commit has removed.
func (j *Job) takeSeed(ctx context.Context, c *manifest.Container, m manifest.Mount) error {
	if !m.Dir || !data.ReplacesSeed(j.View, state.ServiceKey(j.Task.Stack, j.Task.Service), m) {
		return nil
	}
	key := WorkCopyKey(j.Task.Stack, m)
	dir, err := j.dataDir(c, manifest.Mount{Kind: m.Kind, Source: m.Source, Dir: true, Seed: true})
	if err != nil || hostpath.IsMissing(dir) {
		return err
	}
	return j.WorkCopies.TakeSeed(ctx, key, j.Task.ID, dir, j.WorkCopyTasks(ctx, key, ""))
}

// recordTimeout limits how long the record of a work copy delays a task.
const recordTimeout = 2 * time.Second

// recordFirstWrite records a work copy before the leader learns that its task has stopped or starts again. Failures are
// left to the next sweep.
func (j *Job) recordFirstWrite(ctx context.Context, key writablemount.Key) {
	if !j.cfg.Log.Settled() || j.Running.Load() == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	view := j.cfg.Log.View()
	if status, err := j.WorkCopies.Inspect(key); err == nil && status.Path != "" {
		_ = j.RecordWorkCopy(ctx, view, status)
	}
}

// RecordWorkCopy updates the volume record of a work copy. The view must be older than the status.
func (h *Host) RecordWorkCopy(ctx context.Context, view *state.View, s writablemount.Status) error {
	vol := s.Volume(h.cfg.Node)
	vol.Unwritten = len(s.Written) == 0
	item := volumes.RecordWorkCopy(view, vol, s.WasRecorded)
	if len(item) > 0 {
		if err := h.cfg.Log.Report(ctx, []state.Item{item}, nil); err != nil {
			return err
		}
	}
	if !s.WasRecorded && (len(item) > 0 || view.Volumes.Ref(state.VolumeKey(vol.Node, vol.Kind, vol.Name)) != nil) {
		return h.WorkCopies.MarkRecorded(s.Key)
	}
	return nil
}

// checkRoom keeps a successor from being reported as prepared while its written mounts cannot take its files.
func (j *Job) checkRoom(ctx context.Context) error {
	isPreparation := slices.Contains([]converge.Verb{converge.Pull, converge.Attach, converge.Create}, j.Action.Verb)
	if !isPreparation || j.Task.Desired != state.DesiredReady {
		return nil
	}
	for _, c := range j.Task.Spec.StartOrder() {
		for _, m := range c.AllMounts() {
			if !m.Checkout {
				continue
			}
			if err := j.WorkCopies.CheckRoom(WorkCopyKey(j.Task.Stack, m), j.versionOf(ctx, c, m)); err != nil {
				return fmt.Errorf("mount %s: %w", m.Target, err)
			}
		}
	}
	return nil
}
