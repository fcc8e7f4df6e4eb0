package worker

import (
	"context"
	"errors"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/disk/writablemount"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file connects tasks to the writable copies of repository files, which package workcopy keeps.

func (w *Worker) useOfWorkCopy(key writablemount.Key) writablemount.Use {
	view, vol := w.cfg.Log.View(), key.Volume(w.cfg.Node)
	isMounted := slices.ContainsFunc(mountsOfStack(view, key.Stack), func(m manifest.Mount) bool {
		return m.Checkout && taskrun.WorkCopyKey(key.Stack, m) == key
	})
	return writablemount.Use{
		HasStack:   view.Stacks.Ref(key.Stack) != nil,
		IsNeeded:   isMounted || view.Volumes.Ref(state.VolumeKey(vol.Node, vol.Kind, vol.Name)) != nil,
		IsLocked:   volumes.FindConflict(view, volumes.VolumeRemove, "", vol) != nil,
		DeployedAt: func() time.Time { return deployedAt(view, key.Stack) },
	}
}

// deployedAt returns the wall time at which the latest deployment of a stack ended, or zero. The event that reports the
// end has both clocks.
func deployedAt(view *state.View, stack string) time.Time {
	s, _ := view.Stacks.Get(stack)
	ended := s.Value.Outcome.Ended
	if ended.IsZero() {
		return ended
	}
	for key, e := range view.Events.All() {
		if at, _ := state.EventTime(key); !at.Before(ended) {
			return ended.Add(e.Value.Time.Sub(at))
		}
	}
	return ended
}

// FindDiscardedEdit names a text file of a work copy whose edit the files with a digest would replace, or returns "". It
// may be called from any goroutine.
func (w *Worker) FindDiscardedEdit(ctx context.Context, vol state.Volume, digest string) (string, error) {
	key := writablemount.KeyOf(vol)
	return w.host.WorkCopies.FindDiscardedEdit(key, digest, func(digest string) (string, error) {
		return w.ContentPath(ctx, manifest.Mount{Digest: digest, Dir: key.IsDir})
	})
}

// ResetWorkCopy undoes the edits to the committed files of a volume, and returns their number. A work copy without other
// writes is no longer data afterward. It may be called from any goroutine.
func (w *Worker) ResetWorkCopy(ctx context.Context, volume string) (int, error) {
	e, _ := w.cfg.Log.View().Volumes.Get(volume)
	if !e.Value.Kind.IsWorkCopy() || e.Value.Node != w.cfg.Node {
		return 0, errors.New("the node has no such work copy")
	}
	key := writablemount.KeyOf(e.Value)
	count, err := w.host.WorkCopies.Reset(key, w.host.WorkCopyTasks(ctx, key, ""))
	if err != nil {
		return count, err
	}
	status, err := w.host.WorkCopies.Inspect(key)
	if err != nil || status.Path == "" || len(status.Written) > 0 {
		return count, err
	}
	e.Value.Unwritten = true
	return count, w.cfg.Log.Report(ctx, []state.Item{{state.Put(volume, e.Version, e.Value)}}, nil)
}

// maxEdited limits [volumes.WrittenFiles.Edited].
const maxEdited = 3

// SweepWorkCopies maintains the node's writable copies of repository files and their volume records, and describes those
// with writes. The result is incomplete after an error. It may be called from any goroutine.
func (w *Worker) SweepWorkCopies(ctx context.Context) (out []volumes.WrittenFiles, err error) {
	if !w.cfg.Log.Settled() || w.host.Running.Load() == nil {
		return nil, runtime.ErrUnavailable
	}
	view := w.cfg.Log.View()
	all, err := w.host.WorkCopies.Sweep(volumes.MaxWrittenFiles,
		func(key writablemount.Key) writablemount.Tasks { return w.host.WorkCopyTasks(ctx, key, "") },
		w.useOfWorkCopy)
	for _, s := range all {
		recordErr := w.host.RecordWorkCopy(ctx, view, s)
		err = errors.Join(err, recordErr)
		if len(s.Written) == 0 && s.Replaced == "" {
			continue
		}
		files := volumes.WrittenFiles{Stack: s.Stack, Source: s.Source, Path: s.Path, Replaced: s.Replaced}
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
			files.Files = append(files.Files, volumes.WrittenFileID(name))
			if isBinary {
				files.Binary = append(files.Binary, volumes.WrittenFileID(name))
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
