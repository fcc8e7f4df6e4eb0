package worker

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/internal/fileinfo"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports the mounted repository files that were edited on this node as drift.

const (
	// editCheckPause is the pause after a check, as a multiple of the time spent listing files. It keeps the cost for
	// large directories at 0.1% of a core.
	editCheckPause    = 1000
	maxEditCheckPause = 10 * time.Minute
)

// Originals knows the content that mounted repository files should have. [blob.Store] implements it.
type Originals interface {
	LaidOut(digest string, isDir, exec bool) string
	Edits(path, digest string, isDir bool) ([]blob.Edit, error)
}

// MountedFile is a file or directory of the repository that a container mounts.
type MountedFile struct {
	Container string
	Mount     manifest.Mount
	Path      string // on this node
}

// comparedContainers returns the containers of a task whose files ignoreDrift does not exclude.
func comparedContainers(view *state.View, task *state.Task) (out []*manifest.Container) {
	var ignored []string
	if e, _ := view.Stacks.Get(task.Stack); e.Value.Applied != nil {
		release, _ := view.Releases.Get(e.Value.Applied.Release)
		ignored = release.Value.Stack.IgnoreDrift
	}
	spec, _ := view.Specs.Get(task.Spec)
	for i := range spec.Value.Service.Containers {
		c := &spec.Value.Service.Containers[i]
		if !slices.Contains(ignored, "files") && !slices.Contains(ignored, c.Name+".files") {
			out = append(out, c)
		}
	}
	return out
}

// EditedSecrets returns the secret files of a local task that lack their value. Their mounts have only a target. It may
// be called from any goroutine.
func (w *Worker) EditedSecrets(view *state.View, task *state.Task) (out []MountedFile) {
	for _, c := range comparedContainers(view, task) {
		for _, use := range c.Secrets {
			if path := w.host.SecretPath(task.ID, c, use); w.isSecretEdited(view, use, path) {
				out = append(out, MountedFile{c.Name, manifest.Mount{Target: use.Target}, path})
			}
		}
	}
	return out
}

// isSecretEdited reports whether a secret's file is known to differ. Leased credentials change without a new spec, and a
// container keeps a file that was deleted.
func (w *Worker) isSecretEdited(view *state.View, use manifest.SecretUse, path string) bool {
	_, e, isStored := view.SecretOf(use)
	info, err := os.Lstat(path)
	if err != nil || !isStored || e.Value.Ref != use.Ref || len(e.Value.Leased) > 0 {
		return false
	}
	want, err := w.cfg.OpenSecret(e.Value)
	if err != nil {
		return false
	}
	defer clear(want)
	if !info.Mode().IsRegular() || info.Size() != int64(len(want)) {
		return true
	}
	have, err := os.ReadFile(path)
	defer clear(have)
	return err == nil && !bytes.Equal(have, want)
}

// MountedFiles returns the mounts of a local task that `diff` compares with Git. It may be called from any goroutine.
func (w *Worker) MountedFiles(view *state.View, task *state.Task) (out []MountedFile) {
	if w.cfg.Originals == nil {
		return nil
	}
	for _, c := range comparedContainers(view, task) {
		for _, m := range c.Mounts {
			if m.Kind != manifest.MountContent || m.Digest == "" || m.Seed && !isSeedOutdated(view, task.Stack, m) {
				continue
			}
			path := w.PrivateCopy(task.ID, c, m)
			switch {
			case m.Seed:
				path = w.SeedPath(view, task.Stack, m.Source)
			case m.Checkout:
				path = w.host.WorkCopies.Path(taskrun.WorkCopyKey(task.Stack, m), task.ID)
			case path == "":
				path = w.laidOut(task.Stack, m)
			}
			if path != "" {
				out = append(out, MountedFile{c.Name, m, path})
			}
		}
	}
	return out
}

// isSeedOutdated reports whether a commit has changed the files of a seed, or is held for removing it.
func isSeedOutdated(view *state.View, stack string, m manifest.Mount) bool {
	e, _ := view.Stacks.Get(stack)
	isHeld := slices.ContainsFunc(e.Value.Wanted.Reasons, func(why state.Reason) bool { return why.ID == catalog.DataReplaced })
	return isHeld || len(data.SeedVersions(view, stack, m.Source)) > 1
}

// SeedPath returns where this node keeps its copy of a seed.
func (w *Worker) SeedPath(view *state.View, stack, source string) string {
	e, _ := view.Stacks.Get(stack)
	vol, _ := view.Volumes.Get(state.VolumeKey(w.cfg.Node, manifest.MountContent, stack+"/"+source))
	return volume.Dir(w.cfg.DataRoot, cmp.Or(view.AppliedRelease(&e.Value), &state.Release{}).Stack.DataRoot, vol.Value)
}

// stackOriginals are [Originals] that give each stack files of its own.
type stackOriginals interface {
	LaidOutFor(stack, digest string, isDir, exec bool) string
}

var _ stackOriginals = (*blob.Store)(nil)

func (w *Worker) laidOut(stack string, m manifest.Mount) string {
	if originals, ok := w.cfg.Originals.(stackOriginals); ok {
		return originals.LaidOutFor(stack, m.Digest, m.Dir, m.Mode&0o111 != 0)
	}
	return w.cfg.Originals.LaidOut(m.Digest, m.Dir, m.Mode&0o111 != 0)
}

// editState belongs to the loop.
type editState struct {
	drift    map[attemptKey][]state.Drift // of the last check; nil before the first
	verdicts editVerdicts
	isBusy   bool
	next     time.Time
}

// attemptKey identifies the containers that were checked. Creating them again restores the files.
type attemptKey struct {
	task, spec string
	attempt    int
}

// editVerdicts holds the result of the last comparison by path and digest.
type editVerdicts map[[2]string]editVerdict

type editVerdict struct {
	stamp    uint64 // of the names, sizes and change times
	isEdited bool
}

// checkEdits starts a check of the running tasks, if one is due.
func (w *Worker) checkEdits(ctx context.Context, group *sync.WaitGroup, view *state.View) {
	if w.edits.isBusy || w.isBehind || time.Now().Before(w.edits.next) {
		return
	}
	attempts := map[attemptKey]*state.Task{}
	for id, report := range w.lastReports {
		task, m := view.Tasks.Ref(id), w.memory[id]
		if task == nil || task.Value.Desired != state.DesiredRun || !report.Running() {
			continue
		}
		// Files differ from the spec until a reload has updated them.
		isReloading := m != nil && (m.Busy || m.Trouble != nil) || report.Spec != "" && report.Spec != task.Value.Spec
		if !isReloading {
			attempts[attemptKey{id, task.Value.Spec, report.Attempt}] = &task.Value
		}
	}
	w.edits.isBusy = true
	before, hadDrift := w.edits.verdicts, len(w.edits.drift) > 0
	group.Go(func() {
		check := editCheck{originals: w.cfg.Originals, before: before, now: editVerdicts{}}
		drift := map[attemptKey][]state.Drift{}
		for key, task := range attempts {
			for _, f := range w.MountedFiles(view, task) {
				if ctx.Err() == nil && !f.Mount.Checkout && !f.Mount.Seed && check.isEdited(f) { // writes to those are intended
					drift[key] = append(drift[key], state.Drift{
						Kind: converge.DriftFile, Path: f.Mount.Target + " in " + f.Container,
						Have: "edited on the node", Want: "as in Git",
					})
				}
			}
		}
		next := time.Now().Add(min(editCheckPause*check.listing, maxEditCheckPause))
		post := w.note
		if hadDrift || len(drift) > 0 {
			post = w.post
		}
		post(ctx, func() { w.edits = editState{drift: drift, verdicts: check.now, next: next} })
	})
}

// editCheck is one pass over the mounted files.
type editCheck struct {
	originals   Originals
	before, now editVerdicts
	listing     time.Duration // spent without reading content
}

// isEdited reads the content of a mount only if its metadata changed since the last pass.
func (c *editCheck) isEdited(f MountedFile) bool {
	key := [2]string{f.Path, f.Mount.Digest}
	if verdict, ok := c.now[key]; ok { // tasks share files
		return verdict.isEdited
	}
	began, stamp := time.Now(), fnv.New64a()
	// What cannot be listed changes the stamp by its absence.
	_ = filepath.WalkDir(f.Path, func(name string, d fs.DirEntry, err error) error {
		if err == nil {
			if info, err := d.Info(); err == nil {
				fmt.Fprintln(stamp, name, info.Size(), fileinfo.Changed(info).UnixNano())
			}
		}
		return nil
	})
	c.listing += time.Since(began)
	verdict, ok := c.before[key]
	if !ok || verdict.stamp != stamp.Sum64() {
		edits, err := c.originals.Edits(f.Path, f.Mount.Digest, f.Mount.Dir)
		if err != nil { // the next pass tries again
			return verdict.isEdited
		}
		verdict = editVerdict{stamp.Sum64(), len(edits) > 0}
	}
	c.now[key] = verdict
	return verdict.isEdited
}

// reportEdits adds the edits to the reports. It follows [converge.Next], because edits are not corrected.
func (w *Worker) reportEdits(assigned []converge.Assignment, reports map[string]state.Report) {
	isEdit := func(d state.Drift) bool { return d.Kind == converge.DriftFile }
	for i := range assigned {
		a := &assigned[i]
		report, ok := reports[a.ID]
		edits := w.edits.drift[attemptKey{a.ID, a.Task.Spec, report.Attempt}]
		if w.edits.drift == nil && a.Last.Attempt == report.Attempt { // a restart of the agent corrects nothing
			edits = slices.DeleteFunc(slices.Clone(a.Last.Drift), func(d state.Drift) bool { return !isEdit(d) })
		}
		if !report.Running() {
			edits = nil
		}
		if ok && len(edits)+len(report.Drift) > 0 {
			report.Drift = append(slices.DeleteFunc(slices.Clone(report.Drift), isEdit), edits...)
			reports[a.ID] = report
		}
	}
}
