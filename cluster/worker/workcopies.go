package worker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/runtime"
	"github.com/gitopsd/gitopsd/cluster/internal/workcopy"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file connects tasks to the writable copies of repository files, which package workcopy keeps.

func workCopyKey(stack string, m manifest.Mount) workcopy.Key {
	return workcopy.Key{Stack: stack, Source: m.Source, IsDir: m.Dir}
}

// acquireWorkCopy returns the path of the copy that a new container mounts. all are the container's mounts.
func (j *job) acquireWorkCopy(
	ctx context.Context, c *manifest.Container, img Image, m manifest.Mount, all []HostMount,
) (string, error) {
	runtime.BeginCall(ctx, ReasonPreparing, "copying repository files for %s", m.Target)
	_, isPreview := state.ParentSource(j.source)
	isWriter := func(service string) bool {
		svc, _ := j.view.Services.Get(state.ServiceKey(j.task.Stack, service))
		stack, _ := j.view.Stacks.Get(j.task.Stack)
		hash := svc.Value.Target
		if stack.Value.Applied != nil && svc.Value.Bad == "" { // its update or removal may still be due
			release, _ := j.view.Releases.Get(stack.Value.Applied.Release)
			hash = release.Value.Services[service]
		}
		return slices.ContainsFunc(j.view.ServiceSpec(hash).Containers, func(c manifest.Container) bool {
			return slices.ContainsFunc(c.AllMounts(), func(o manifest.Mount) bool { return o.Checkout && !o.ReadOnly && o.Source == m.Source })
		})
	}
	request := workcopy.Request{
		Key: workCopyKey(j.task.Stack, m), Task: j.task.ID, Version: j.versionOf(ctx, c, m), IsTemporary: isPreview,
		Team: team.Of(j.source), Service: j.task.Service, IsWriter: isWriter,
		IsPeer: func(task string) bool {
			t, _ := j.view.Tasks.Get(task)
			return t.Value.Service == j.task.Service || !isWriter(t.Value.Service)
		},
	}
	for _, other := range all {
		if rel, isNested := strings.CutPrefix(other.Target, m.Target+"/"); isNested {
			request.Version.MountPoints = append(request.Version.MountPoints, rel)
		}
	}
	if users, ok := j.cfg.Runtime.(UserResolver); ok && !m.ReadOnly {
		var err error
		if request.Owner.UID, request.Owner.GID, err = users.ResolveUser(ctx, c, img.Digest); err != nil {
			return "", err
		}
	}
	return j.workCopies.Acquire(request, j.workCopyTasks(ctx, request.Key, ""))
}

func (w *Worker) versionOf(ctx context.Context, c *manifest.Container, m manifest.Mount) workcopy.Version {
	v := workcopy.Version{Digest: m.Digest, Fetch: func() (string, error) {
		return w.cfg.Content.Materialise(ctx, m.Digest, m.Dir, m.Mode&0o111 != 0)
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
		add(secret.Target)
	}
	return v
}

// workCopyTasks describes the users of a mounted path. leaving is a task whose containers were just removed, or "".
func (w *Worker) workCopyTasks(ctx context.Context, key workcopy.Key, leaving string) workcopy.Tasks {
	isLive := func(id string) bool {
		view := w.cfg.Log.View()
		t, isKnown := view.Tasks.Get(id)
		r, _ := view.Reports.Get(id)
		mayRun := isKnown && t.Value.Node == w.cfg.Node && t.Value.Ended.IsZero() && r.Value.Phase != state.PhaseGone
		return id != leaving && (mayRun || slices.Contains(slices.Collect(maps.Values(w.RunningContainers())), id))
	}
	newest := func(ids []string) (v workcopy.Version, found bool) {
		view, best := w.cfg.Log.View(), uint64(0)
		var last *state.Task
		for _, id := range ids {
			e := view.Tasks.Ref(id)
			if e == nil || e.Value.Desired == state.DesiredStop {
				continue
			}
			if last == nil || e.Value.Made.After(last.Made) || e.Value.Made.Equal(last.Made) && e.Version > best {
				last, best = &e.Value, e.Version
			}
		}
		if last == nil {
			return v, false
		}
		spec, _ := view.Specs.Get(last.Spec)
		svc, _ := view.Services.Get(last.Key())
		stack, _ := view.Stacks.Get(last.Stack)
		for _, c := range spec.Value.Service.StartOrder() {
			for _, m := range c.AllMounts() {
				if m.Checkout && workCopyKey(last.Stack, m) == key {
					v, found = w.versionOf(ctx, c, m), true
					v.IsRollback = svc.Value.Bad != "" && svc.Value.Bad != last.Spec || stack.Value.Pinned != nil
				}
			}
		}
		return v, found
	}
	return workcopy.Tasks{IsLive: isLive, Newest: newest}
}

// settleWorkCopies brings the task's copies up to date before it starts, or after it was removed.
func (j *job) settleWorkCopies(ctx context.Context, isStarting bool) error {
	starting, leaving := j.task.ID, ""
	if !isStarting {
		starting, leaving = leaving, starting
	}
	var errs []error
	for i := range j.task.Spec.Containers {
		for _, m := range j.task.Spec.Containers[i].AllMounts() {
			if key := workCopyKey(j.task.Stack, m); m.Checkout {
				if err := j.workCopies.Settle(key, starting, j.workCopyTasks(ctx, key, leaving)); err != nil {
					errs = append(errs, fmt.Errorf("mount %s: %w", m.Target, err))
				}
				j.recordFirstWrite(ctx, key)
			}
		}
	}
	return errors.Join(errs...)
}

// recordTimeout limits how long the record of a work copy delays a task.
const recordTimeout = 2 * time.Second

// recordFirstWrite records a work copy before the leader learns that its task has stopped or starts again. Failures are
// left to the next sweep.
func (j *job) recordFirstWrite(ctx context.Context, key workcopy.Key) {
	if !j.cfg.Log.Settled() || j.running.Load() == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	view := j.cfg.Log.View()
	if status, err := j.workCopies.Inspect(key); err == nil && status.Path != "" {
		_ = j.recordWorkCopy(ctx, view, status)
	}
}

// recordWorkCopy updates the volume record of a work copy. The view must be older than the status.
func (w *Worker) recordWorkCopy(ctx context.Context, view *state.View, s workcopy.Status) error {
	vol := s.Volume(w.cfg.Node)
	vol.Unwritten = len(s.Written) == 0
	item := reconcile.RecordWorkCopy(view, vol, s.WasRecorded)
	if len(item) > 0 {
		if err := w.cfg.Log.Report(ctx, []state.Item{item}, nil); err != nil {
			return err
		}
	}
	if !s.WasRecorded && (len(item) > 0 || view.Volumes.Ref(state.VolumeKey(vol.Node, vol.Kind, vol.Name)) != nil) {
		return w.workCopies.MarkRecorded(s.Key)
	}
	return nil
}

func (w *Worker) useOfWorkCopy(key workcopy.Key) workcopy.Use {
	view, vol := w.cfg.Log.View(), key.Volume(w.cfg.Node)
	isMounted := slices.ContainsFunc(mountsOfStack(view, key.Stack), func(m manifest.Mount) bool {
		return m.Checkout && workCopyKey(key.Stack, m) == key
	})
	return workcopy.Use{
		HasStack: view.Stacks.Ref(key.Stack) != nil,
		IsNeeded: isMounted || view.Volumes.Ref(state.VolumeKey(vol.Node, vol.Kind, vol.Name)) != nil,
		IsLocked: reconcile.FindConflict(view, reconcile.VolumeRemove, "", vol) != nil,
	}
}

// ResetWorkCopy undoes the edits to the committed files of a volume, and returns their number. A work copy without other
// writes is no longer data afterward. It may be called from any goroutine.
func (w *Worker) ResetWorkCopy(ctx context.Context, volume string) (int, error) {
	e, _ := w.cfg.Log.View().Volumes.Get(volume)
	if !e.Value.Kind.IsWorkCopy() || e.Value.Node != w.cfg.Node {
		return 0, errors.New("the node has no such work copy")
	}
	key := workcopy.KeyOf(e.Value)
	count, err := w.workCopies.Reset(key, w.workCopyTasks(ctx, key, ""))
	if err != nil {
		return count, err
	}
	status, err := w.workCopies.Inspect(key)
	if err != nil || status.Path == "" || len(status.Written) > 0 {
		return count, err
	}
	e.Value.Unwritten = true
	return count, w.cfg.Log.Report(ctx, []state.Item{{state.Put(volume, e.Version, e.Value)}}, nil)
}

// maxEdited limits [reconcile.WrittenFiles.Edited].
const maxEdited = 3

// SweepWorkCopies maintains the node's writable copies of repository files and their volume records, and describes those
// with writes. The result is incomplete after an error. It may be called from any goroutine.
func (w *Worker) SweepWorkCopies(ctx context.Context) (out []reconcile.WrittenFiles, err error) {
	if !w.cfg.Log.Settled() || w.running.Load() == nil {
		return nil, ErrUnavailable
	}
	view := w.cfg.Log.View()
	all, err := w.workCopies.Sweep(reconcile.MaxWrittenFiles,
		func(key workcopy.Key) workcopy.Tasks { return w.workCopyTasks(ctx, key, "") },
		w.useOfWorkCopy)
	for _, s := range all {
		err = errors.Join(err, w.recordWorkCopy(ctx, view, s))
		if len(s.Written) == 0 && s.Replaced == "" {
			continue
		}
		files := reconcile.WrittenFiles{Stack: s.Stack, Source: s.Source, Path: s.Path, Replaced: s.Replaced}
		files.Edited = s.Edited[:min(len(s.Edited), maxEdited)]
		isText := func(name string) bool { return !slices.Contains(s.Binary, name) }
		files.EditedBinary = slices.DeleteFunc(slices.Clone(s.Edited), isText)
		files.EditedBinary = files.EditedBinary[:min(len(files.EditedBinary), maxEdited)]
		mounts := mountsOfStack(view, s.Stack)
		for _, name := range s.Written {
			isBinary := !isText(name)
			if name = path.Join(s.Source, name); !s.IsDir {
				name = s.Source
			}
			files.Files = append(files.Files, reconcile.WrittenFileID(name))
			if isBinary {
				files.Binary = append(files.Binary, reconcile.WrittenFileID(name))
			}
			for _, m := range mounts {
				isRelative := m.Kind == manifest.MountContent || m.Kind == manifest.MountData
				if isRelative && len(m.Source) > len(s.Source) && strings.HasPrefix(name+"/", m.Source+"/") {
					files.Unshared = m.Source
				}
			}
		}
		if len(s.Written) > 0 {
			files.UnseenBy = findOuterMount(view, s.Stack, s.Source)
		}
		slices.Sort(files.Files)
		slices.Sort(files.Binary)
		if state.NewerField(&files, view.Format) != "" { // the record would never equal it
			files.Binary = nil
			files.EditedBinary = nil
			files.UnseenBy = ""
		}
		out = append(out, files)
	}
	return out, err
}

// findOuterMount returns a service that has a writable copy of a directory above a path, and nothing else at that path.
func findOuterMount(view *state.View, stack, source string) string {
	for _, svc := range view.Services.Below(stack + "/") {
		spec := view.ServiceSpec(svc.Value.Target)
		for i := range spec.Containers {
			mounts := spec.Containers[i].AllMounts()
			for _, outer := range mounts {
				below, err := filepath.Rel(outer.Source, source)
				if !outer.Checkout || outer.ReadOnly || err != nil || below == "." || !filepath.IsLocal(below) {
					continue
				}
				target := path.Join(outer.Target, below)
				covers := func(m manifest.Mount) bool {
					return len(m.Target) > len(outer.Target) && strings.HasPrefix(target+"/", m.Target+"/")
				}
				if !slices.ContainsFunc(mounts, covers) {
					return spec.Name
				}
			}
		}
	}
	return ""
}

func mountsOfStack(view *state.View, stack string) (mounts []manifest.Mount) {
	for _, svc := range view.Services.Below(stack + "/") {
		spec, _ := view.Specs.Get(svc.Value.Target)
		for i := range spec.Value.Service.Containers {
			mounts = append(mounts, spec.Value.Service.Containers[i].Mounts...)
		}
	}
	return mounts
}

// SweepCheckouts calls [Worker.SweepWorkCopies].
//
// Deprecated: Use [Worker.SweepWorkCopies].
func (w *Worker) SweepCheckouts(ctx context.Context) ([]reconcile.WrittenFiles, error) {
	return w.SweepWorkCopies(ctx)
}
