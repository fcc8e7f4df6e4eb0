package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/checkpointindex"
	"github.com/gitopsd/gitopsd/cluster/disk/filelist"
	"github.com/gitopsd/gitopsd/cluster/disk/treepatch"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file lists the files of a large directory that its checkpoint does not copy, and restores such a checkpoint.

// More entries of a checkpoint's directory.
const (
	listName      = "list"
	selectionName = "selection"
)

// eachEntry visits what the list of a place has. A running program may remove entries meanwhile.
func (p *place) eachEntry(ctx context.Context, visit func(filelist.Entry) error) error {
	err := p.walkAll(ctx, func(f walkedFile) error {
		if f.rel == "." || f.Mode().Type() == fs.ModeSocket {
			return nil
		}
		return visit(filelist.Entry{
			Name: f.rel, IsDir: f.IsDir(), Inode: f.stat().Ino, Size: f.Size(), Modified: f.ModTime().UnixNano(),
		})
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// list durably stores the list and the selection of a draft that has one.
func (d *draft) list(ctx context.Context) error {
	if d.Skipped != "" || !d.HasList {
		return nil
	}
	return withPlaces([]*place{d.place}, func() (err error) {
		f, err := os.Create(d.place.file(listName))
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, f.Close()) }()
		w := filelist.NewWriter(f)
		d.listing = listing{began: time.Now().Add(-clockTick), dirs: map[string]int64{".": math.MaxInt64}}
		err = d.place.eachEntry(ctx, func(e filelist.Entry) error {
			d.clock.advance()
			if e.IsDir {
				d.listing.dirs[e.Name] = e.Modified
			}
			return w.Add(e)
		})
		if err == nil {
			err = w.Flush()
		}
		if err == nil {
			err = f.Sync()
		}
		if err != nil {
			return err
		}
		return d.place.store(selectionName, d.selection)
	})
}

// listing is what a draft remembers of its list.
type listing struct {
	began time.Time
	dirs  map[string]int64 // the time of the last change, by relative path
}

// relistLimit is how long the search for files that came after the list may add to the downtime.
const relistLimit = time.Second

// findLater returns the entries that were added since the listing. It begins with the directories that were last in use.
func (l listing) findLater(ctx context.Context, p *place) (later []filelist.Entry) {
	ctx, cancel := context.WithTimeout(ctx, relistLimit)
	defer cancel()
	hasChanged := func(name string) bool {
		times, exists := p.timesOf(name)
		return exists && !times.Changed.Before(l.began)
	}
	newestFirst := func(a, b string) int { return cmp.Compare(l.dirs[b], l.dirs[a]) }
	for _, dir := range slices.SortedFunc(maps.Keys(l.dirs), newestFirst) {
		if ctx.Err() != nil {
			break
		}
		if !hasChanged(dir) {
			continue
		}
		_ = p.below(dir).eachEntry(ctx, func(e filelist.Entry) error { // the comparison reports what cannot be read
			isInNewDir := strings.Contains(e.Name, "/")
			e.Name = filepath.Join(dir, e.Name)
			if _, isListed := l.dirs[e.Name]; isListed && e.IsDir {
				return fs.SkipDir
			}
			if isInNewDir || hasChanged(e.Name) {
				later = append(later, e)
			}
			return nil
		})
	}
	return later
}

// relist adds to the list of a draft what the old version has stored since.
func (d *draft) relist(ctx context.Context) error {
	if d.Skipped != "" || !d.HasList {
		return nil
	}
	if d.selection.Later = d.listing.findLater(ctx, d.place); len(d.selection.Later) == 0 {
		return nil
	}
	return withPlaces([]*place{d.place}, func() error { return d.place.store(selectionName, d.selection) })
}

// listedState is what has become of a directory since its checkpoint.
type listedState struct {
	selection
	filelist.Changes // of the paths that are not copied
}

// compareList reads the whole directory, but no file.
func compareList(ctx context.Context, p *place, c *state.Copy, progress func(int64)) (found listedState, err error) {
	err = checkpointindex.WithPath(c.Path, func(data string) error {
		home := place{work: filepath.Dir(data)}
		if err := home.load(selectionName, &found.selection); err != nil {
			return err
		}
		list, err := os.Open(home.file(listName))
		if err != nil {
			return err
		}
		defer list.Close()
		comparison := filelist.Comparison{Since: c.Taken.Add(-clockTick), TimesOf: p.timesOf, Later: found.Later}
		if err := comparison.Open(list); err != nil {
			return err
		}
		err = p.eachEntry(ctx, func(e filelist.Entry) error {
			progress(1)
			return comparison.Add(e)
		})
		if err == nil {
			found.Changes, err = comparison.Finish()
		}
		return err
	})
	copied := pathSet{}
	for _, name := range found.Copied {
		copied[name] = true
	}
	found.Lost = slices.DeleteFunc(found.Lost, copied.covers)
	return found, err
}

// describeLoss says why a checkpoint can no longer restore its directory, or returns "". It names no file.
func (s listedState) describeLoss(c *state.Copy) string {
	if len(s.Lost) == 0 {
		return ""
	}
	return fmt.Sprintf("the checkpoint of %s has no copy of %s that changed since (see `gitopsctl volume copies --files %s`), %s",
		c.Volume.Name, state.Count(len(s.Lost), "file"), c.ID, volumes.OnlyDatabases)
}

// recordLoss keeps the result of a comparison for the advice, and the names for the user.
func (j *job) recordLoss(ctx context.Context, e checkpointindex.Entry, found listedState) {
	loss := found.describeLoss(&e.Copy)
	_ = checkpointindex.WithPath(e.Path, func(data string) error { // a full disk must not prevent the restore
		return os.WriteFile(filepath.Join(filepath.Dir(data), fileListName), []byte(strings.Join(found.Lost, "\x00")), 0o600)
	})
	if loss == e.Outdated {
		return
	}
	e.Outdated = loss
	if j.keeper.store.Put(e) == nil {
		_ = j.keeper.publish(ctx) // the sweeper tries again
	}
}

// scope returns what a restore changes. Only an automatic one takes the new files for those of the failed version.
func (s listedState) scope(isAutomatic bool) *treepatch.Scope {
	if len(s.Lost) > 0 {
		return &treepatch.Scope{Roots: s.Databases}
	}
	scope := &treepatch.Scope{Roots: s.Copied}
	for _, from := range state.Keys(s.Moved) {
		scope.Moves = append(scope.Moves, treepatch.Move{From: from, To: s.Moved[from]})
	}
	if isAutomatic {
		scope.Roots = slices.Concat(s.Copied, s.New)
		scope.Vacated = s.NewDirs
	}
	return scope
}

// scopeOf returns the paths that the restore of a copy with a list changes, and why those are not all. It fails if
// the user has to decide.
func (j *job) scopeOf(ctx context.Context, p *place, e checkpointindex.Entry) (scope *treepatch.Scope, loss string, err error) {
	if e.Kind != state.CopyCheckpoint { // it has what such a restore replaced
		err = checkpointindex.WithPath(e.Path, func(data string) error {
			scope = new(treepatch.Scope)
			return (&place{work: filepath.Dir(data)}).load(scopeName, scope)
		})
		return scope.Reversed(), "", err
	}
	found, err := compareList(ctx, p, &e.Copy, j.addProgress)
	if err != nil {
		return nil, "", fmt.Errorf("compare it with the list of its checkpoint: %w", err)
	}
	j.recordLoss(ctx, e, found)
	loss = found.describeLoss(&e.Copy)
	if loss == "" || j.op.IsPartial {
		return found.scope(j.op.Undoes != ""), loss, nil
	}
	if j.op.Undoes != "" {
		return nil, loss, errors.New(loss)
	}
	return nil, loss, api.PartialRestoreError([]string{loss})
}

// hasChangedListed reports whether the files that a draft only lists may have changed.
func hasChangedListed(ctx context.Context, d *draft) bool {
	found, err := compareList(ctx, d.place, &d.Copy, func(int64) {})
	return err != nil || len(found.New)+len(found.Moved)+len(found.Lost) > 0
}
