package volumeops

import (
	"bytes"
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/checkpointindex"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/cluster/disk/treepatch"
	"github.com/gitopsd/gitopsd/cluster/internal/durable"
)

// This file restores a place without replacing it, because other programs may use it, and it may be a mount point or
// have paths that are not restored.

// More entries of a place's work directory.
const (
	// gapsName lists what the source has left out. It exists if the place is patched.
	gapsName = "left-out"
	planName = "plan"
	// scopeName exists if only some paths are patched. It limits the restore of the replaced data too.
	scopeName = "scope"
	// savedName is a complete copy of the place from before the patch. It becomes replacedName when the patch is final.
	savedName = "saved"
	// changesName is renamed to patchingName before the first change, and exists until the patch is final or undone.
	changesName  = "changes"
	patchingName = "patching"
)

// patchPlan is prepared while the services still run.
type patchPlan struct {
	Copy  string // the path of the source, unless that is staged
	Known treepatch.Diff
}

// patchJournal lists the paths that a patch changes.
type patchJournal struct {
	Paths   []string
	IsSaved bool // false if the place did not exist
	IsWhole bool // a program changes the place instead, so any path may differ
}

// staysInPlace reports whether a restore from a source with some gaps must patch the place instead of renaming it.
func (p *place) staysInPlace(gaps []string) bool { return p.isForeign || len(gaps)+len(p.leftOut) > 0 }

// planPatch prepares a patch from a copy, or from the staged data if source is "". It compares the trees now, so that
// only later changes are read during the stop. scope is nil if the source is complete.
func (j *job) planPatch(ctx context.Context, p *place, source string, gaps []string, scope *treepatch.Scope) error {
	plan := patchPlan{Copy: source}
	if scope != nil {
		if err := p.store(scopeName, scope); err != nil {
			return err
		}
	}
	if err := p.store(gapsName, gaps); err != nil {
		return err
	}
	if err := p.store(planName, plan); err != nil {
		return err
	}
	return j.withPatch(p, func(patch *treepatch.Patch, _ patchPlan) error {
		settled, err := p.flush()
		if err != nil {
			return err
		}
		if plan.Known, err = patch.Compare(ctx, treepatch.Diff{}); err != nil {
			return ctx.Err() // a running program may be the cause, and the comparison is repeated after its stop
		}
		plan.Known.Settled = settled
		err = checkSpace(p.outside(p.work), plan.Known.LiveBytes)
		if growth := plan.Known.SourceBytes - plan.Known.LiveBytes; growth > 0 && source != "" {
			err = cmp.Or(err, checkSpace(nearestExisting(p.outside(p.path)), growth))
		}
		if err != nil {
			return err
		}
		if err := os.Remove(p.file(planName)); err != nil {
			return err
		}
		return p.store(planName, plan)
	})
}

// withPatch calls f with the patch of a place, unless all of the place is left alone.
func (j *job) withPatch(p *place, f func(*treepatch.Patch, patchPlan) error) error {
	var plan patchPlan
	var gaps []string
	if err := p.load(planName, &plan); err != nil && !errors.Is(err, fs.ErrNotExist) { // a move has none
		return err
	}
	if err := p.load(gapsName, &gaps); err != nil {
		return err
	}
	if slices.Contains(slices.Concat(gaps, p.leftOut), ".") && exists(p.path) && !exists(p.file(patchingName)) {
		return nil
	}
	scope, err := p.loadScope()
	if err != nil {
		return err
	}
	use := func(source string) error {
		if !exists(source) {
			return errors.New("the copy to restore is missing")
		}
		return f(&treepatch.Patch{
			Source: source, Live: p.path, Scope: scope, ConsumesSource: plan.Copy == "", Progress: j.addProgress,
			Skip: func(rel string) bool { return p.skips(rel) || slices.Contains(gaps, rel) },
		}, plan)
	}
	return p.guarded(func() error {
		switch {
		case plan.Copy == "":
			return use(p.file(stagedName))
		case p.isOnDisk(plan.Copy): // hard links need one mount
			return use(p.view + plan.Copy)
		}
		return checkpointindex.WithPath(plan.Copy, use)
	})
}

// saveChanges copies what the patch of a place will change. It changes nothing yet.
func (j *job) saveChanges(ctx context.Context, p *place) error {
	switch has, err := p.find(journalName, gapsName, patchingName); {
	case err != nil:
		return err
	case has[journalName]:
		return errors.New("the agent was upgraded during the restore")
	case !has[gapsName] || has[patchingName]:
		return nil
	}
	return j.withPatch(p, func(patch *treepatch.Patch, plan patchPlan) error {
		diff, err := patch.Compare(ctx, plan.Known)
		if err == nil && j.op.Undoes != "" {
			err = patch.CheckClosed(diff.Paths)
		}
		if err != nil {
			return err
		}
		if err := os.RemoveAll(p.file(changesName)); err != nil {
			return err
		}
		if err := os.RemoveAll(p.file(savedName)); err != nil {
			return err
		}
		err = withReserve(ctx, p.outside(p.work), func(ctx context.Context) error {
			return patch.Save(ctx, diff.Paths, p.file(savedName))
		})
		if err == nil {
			_, err = filetree.Flush(p.work)
		}
		if err != nil {
			return err
		}
		return p.store(changesName, patchJournal{Paths: diff.Paths, IsSaved: exists(p.file(savedName))})
	})
}

// swap makes the staged data or the planned copy live. It follows [job.saveChanges], and can be repeated.
func (j *job) swap(ctx context.Context, p *place) error {
	switch isPatched, err := isPresent(p.file(gapsName)); {
	case err != nil:
		return err
	case !isPatched:
		return p.swap()
	}
	return j.withPatch(p, func(patch *treepatch.Patch, _ patchPlan) error {
		var journal patchJournal
		if err := rename(p.file(changesName), p.file(patchingName)); err != nil {
			return err
		}
		if err := p.load(patchingName, &journal); err != nil {
			return err
		}
		if _, err := filetree.Flush(p.work); err != nil { // FUSE may ignore the sync of a directory
			return err
		}
		if err := p.createParent(); err != nil { // the patch of a place around this one may have removed it
			return err
		}
		return p.apply(ctx, patch, journal)
	})
}

// revert undoes a patch or a swap from any point, including its own interruption.
func (j *job) revert(ctx context.Context, p *place) error {
	if !exists(p.file(patchingName)) {
		return p.revert()
	}
	return p.guarded(func() error {
		var journal patchJournal
		if err := p.load(patchingName, &journal); err != nil {
			return err
		}
		if journal.IsSaved && !exists(p.file(savedName)) {
			return fmt.Errorf("the previous files are missing from %s", p.file(savedName))
		}
		scope, err := p.loadScope()
		if err != nil {
			return err
		}
		patch := &treepatch.Patch{Source: p.file(savedName), Live: p.path, Scope: scope.Reversed(), Skip: p.skips, Progress: j.addProgress}
		if journal.IsWhole {
			diff, err := patch.Compare(ctx, treepatch.Diff{})
			if err != nil {
				return err
			}
			journal.Paths = diff.Paths
		}
		if err := p.apply(ctx, patch, journal); err != nil {
			return err
		}
		return p.removeMarker()
	})
}

// apply changes the paths of a journal durably.
func (p *place) apply(ctx context.Context, patch *treepatch.Patch, journal patchJournal) error {
	changesNothing := len(journal.Paths) == 0 && patch.Scope == nil
	if err := patch.Apply(ctx, journal.Paths); err != nil || changesNothing {
		return err
	}
	_, err := p.flush()
	return err
}

// flush writes the file system of a place to disk. See [filetree.Flush].
func (p *place) flush() (settled time.Time, err error) {
	if info, err := os.Lstat(p.path); err == nil && info.IsDir() { // a nested volume may be on another one than its base
		return filetree.Flush(p.path)
	}
	return filetree.Flush(p.base)
}

// loadScope returns nil if the whole place is patched.
func (p *place) loadScope() (scope *treepatch.Scope, err error) {
	if isLimited, err := isPresent(p.file(scopeName)); !isLimited {
		return nil, err
	}
	scope = new(treepatch.Scope)
	return scope, p.load(scopeName, scope)
}

// prepareWholeCopy makes sure that there is room for [job.saveWhole].
func prepareWholeCopy(ctx context.Context, p *place) error {
	err := p.useWork(p.survey(ctx, false).bytes, append(p.homes, p.nearby)...)
	if _, lacksRoom := errors.AsType[reserveError](err); lacksRoom {
		return fmt.Errorf("%w; %s", err, api.NoRoomForCopyHint)
	}
	return err
}

// saveWhole copies a place into which a dump is about to be loaded, so that a failure can be reverted like a patch.
func (j *job) saveWhole(ctx context.Context, p *place) error {
	if isSaved, err := isPresent(p.file(patchingName)); isSaved || err != nil || !exists(p.path) {
		return err
	}
	err := withReserve(ctx, p.outside(p.work), func(ctx context.Context) error {
		mirror := filetree.Mirror{Skip: p.skips, Progress: j.addProgress}
		return mirror.Update(ctx, p.path, p.file(savedName), filetree.Pass{})
	})
	if err == nil {
		_, err = filetree.Flush(p.work)
	}
	if err != nil {
		return err
	}
	return p.store(patchingName, patchJournal{IsSaved: true, IsWhole: true})
}

// hasBegunSwap reports whether the operation has begun to change a place of this node.
func (j *job) hasBegunSwap() (hasBegun bool) {
	for _, part := range j.ownParts() {
		_ = j.eachPlace(part, func(p *place) error { // the patch itself reports a place that cannot be found
			hasBegun = hasBegun || exists(p.file(patchingName)) || exists(p.file(markerName))
			return nil
		})
	}
	return hasBegun
}

// store durably writes a file of the work directory. Unlike JSON, gob keeps file names that are not UTF-8.
func (p *place) store(name string, value any) error {
	var encoded bytes.Buffer
	if err := gob.NewEncoder(&encoded).Encode(value); err != nil {
		return err
	}
	temporary := p.file(name + ".tmp")
	if err := cmp.Or(os.WriteFile(temporary, encoded.Bytes(), 0o600), durable.Sync(temporary)); err != nil {
		return err
	}
	return rename(temporary, p.file(name))
}

func (p *place) load(name string, value any) error {
	f, err := os.OpenFile(p.file(name), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return gob.NewDecoder(f).Decode(value)
}

// guarded calls f where the paths inside the place follow no symbolic link. A host path is in its view already.
func (p *place) guarded(f func() error) error {
	if p.view != "" {
		return f()
	}
	return withPlaces([]*place{p}, f)
}
