package volumeops

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Entries of a place's work directory.
const (
	stagedName   = "new"
	replacedName = "old"
	scratchName  = "scratch"
	// markerName exists from before the first rename of a swap until the swap is final or undone.
	markerName = "swapping"
)

// place is the location of a volume on this node, with one operation's work directory for it. Its data is swapped by
// renames or patched, and only discard deletes data that was ever live.
type place struct {
	vol        state.Volume
	base, path string
	work       string
	// homes are the possible work directories outside the trees that containers mount, best first. nearby is one on the
	// disk of the place, wherever that must be.
	homes  []string
	nearby string
	// isOnDisk reports whether a real path can be reached through the mount of the place.
	isOnDisk func(path string) bool
	// isForeign is set if the place is outside the node's data root, so that other programs may use it.
	isForeign bool
	// view is set for a host path. It is a prefix of the other paths, which exist only within [withPlaces].
	view string
	// leftOut has the relative paths that are neither saved nor restored, and mounts those of them that are left out
	// only because they are other file systems.
	leftOut, mounts []string
}

// locate refuses a path with a symbolic link that a container could have created.
func locate(nodeRoot, stackRoot, operation string, vol state.Volume) (*place, error) {
	base := volume.Base(nodeRoot, stackRoot, vol)
	rel, err := filepath.Rel(base, volume.Dir(nodeRoot, stackRoot, vol))
	first, _, _ := strings.Cut(rel, "/")
	if err != nil || !filepath.IsLocal(rel) || !volume.ValidName(first) {
		return nil, fmt.Errorf("it is not a path inside %s; mount a subdirectory instead", base)
	}
	isForeign := base != volume.Base(nodeRoot, "", vol)
	if !isForeign { // only an admin can link the node's own directories
		if err := os.MkdirAll(base, 0o755); err != nil {
			return nil, err
		}
		if base, err = filepath.EvalSymlinks(base); err != nil {
			return nil, err
		}
	}
	p := &place{vol: vol, base: base, path: filepath.Join(base, rel), isForeign: isForeign}
	p.isOnDisk = func(path string) bool { return manifest.IsWithin(path, base) }
	name := fmt.Sprintf("%s-%.8s-%.40s", operation, manifest.Hash(rel), filepath.Base(rel))
	p.work = filepath.Join(base, volume.WorkDir, name)
	p.homes = []string{p.work}
	p.nearby = p.work
	for _, path := range []string{p.path, p.work} {
		for ; path != filepath.Dir(path); path = filepath.Dir(path) {
			if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSymlink != 0 {
				return nil, fmt.Errorf("%s is a symbolic link, which is not followed; replace it with the directory",
					path)
			}
		}
	}
	return p, nil
}

func (p *place) file(name string) string { return filepath.Join(p.work, name) }

// exists reports whether a path may exist. After an unexpected error, using the path reports it.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// isPresent is [exists] for a decision that a wrong guess would spoil.
func isPresent(path string) (bool, error) {
	_, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// find returns which of some entries the work directory has.
func (p *place) find(names ...string) (has map[string]bool, err error) {
	has = map[string]bool{}
	for _, name := range names {
		if has[name], err = isPresent(p.file(name)); err != nil {
			return nil, err
		}
	}
	return has, nil
}

// nearestExisting returns a path, or the nearest of its parents that certainly exists.
func nearestExisting(path string) string {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := os.Lstat(path); err == nil {
			break
		}
	}
	return path
}

// prepare creates the parent of the volume and the work directory, and checks that the volume can be renamed.
func (p *place) prepare() error { return p.prepareIn(0, p.work) }

// prepareIn is prepare with a choice of work directories. See [place.useWork].
func (p *place) prepareIn(bytes int64, dirs ...string) error {
	if err := p.prepareParent(); err != nil {
		return err
	}
	return p.useWork(bytes, dirs...)
}

func (p *place) prepareParent() error {
	if err := volume.CheckUnmounted(p.path); err != nil {
		return err
	}
	return p.createParent()
}

func (p *place) createParent() error {
	if err := os.MkdirAll(p.base, 0o755); err != nil {
		return err
	}
	root, err := os.OpenRoot(p.base)
	if err != nil {
		return err
	}
	defer root.Close()
	rel, err := filepath.Rel(p.base, p.path) // a host path may be the base itself
	if err != nil {
		return err
	}
	return root.MkdirAll(filepath.Dir(rel), 0o755)
}

// useWork creates the first of some work directories whose disk has room, unless the place already has one.
func (p *place) useWork(bytes int64, dirs ...string) (failure error) {
	if exists(p.work) {
		dirs = []string{p.work}
	}
	for _, dir := range dirs {
		var err error
		if bytes > 0 {
			err = checkSpace(nearestExisting(p.outside(dir)), bytes)
		}
		if err == nil {
			err = os.MkdirAll(dir, 0o700)
		}
		if err == nil {
			p.work = dir
			return nil
		}
		failure = cmp.Or(failure, err)
	}
	return failure
}

// withLive calls f with a path to the volume that stays valid if a parent is replaced by a link.
func (p *place) withLive(f func(live string) error) error {
	parent, err := runtime.OpenReal(filepath.Dir(p.path))
	if err != nil {
		return err
	}
	defer parent.Close()
	return f(fmt.Sprintf("/proc/self/fd/%d/%s", parent.Fd(), filepath.Base(p.path)))
}

// rename durably moves a file that may be missing. It never replaces one.
func rename(from, to string) error {
	if isThere, err := isPresent(from); !isThere {
		return err
	}
	if isTaken, err := isPresent(to); isTaken || err != nil {
		return cmp.Or[error](err, &fs.PathError{Op: "rename to", Path: to, Err: fs.ErrExist})
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(durable.Sync(filepath.Dir(to)), durable.Sync(filepath.Dir(from)))
}

// swap makes the staged data live and keeps the replaced data. It can be repeated until it is final.
func (p *place) swap() error {
	switch has, err := p.find(markerName, stagedName); {
	case err != nil:
		return err
	case !has[stagedName] && has[markerName]:
		return nil
	case !has[stagedName]:
		return errors.New("the staged copy is missing")
	}
	if err := errors.Join(os.MkdirAll(p.file(markerName), 0o700), durable.Sync(p.work)); err != nil {
		return err
	}
	return p.withLive(func(live string) error {
		if err := rename(live, p.file(replacedName)); err != nil {
			return err
		}
		return rename(p.file(stagedName), live)
	})
}

// revert undoes a swap from any point, including its own interruption.
func (p *place) revert() error {
	has, err := p.find(journalName, markerName, stagedName)
	if has[journalName] {
		return p.guarded(p.undoExchange)
	}
	if !has[markerName] {
		return err
	}
	return p.withLive(func(live string) error {
		if !has[stagedName] {
			if err := rename(live, p.file(stagedName)); err != nil {
				return err
			}
		}
		if err := rename(p.file(replacedName), live); err != nil {
			return err
		}
		return p.removeMarker()
	})
}

// markerNames are the entries of a work directory that exist while the place may be half restored.
var markerNames = []string{markerName, journalName, patchingName}

func (p *place) removeMarker() error {
	has, err := p.find(markerNames...)
	for _, name := range markerNames {
		if has[name] {
			return errors.Join(os.Remove(p.file(name)), durable.Sync(p.work))
		}
	}
	return err
}

// dropStaged deletes the temporary data, unless revert may need it to recognize its state.
func (p *place) dropStaged() error {
	has, err := p.find(markerNames...)
	if err != nil || slices.ContainsFunc(markerNames, func(name string) bool { return has[name] }) {
		return err
	}
	names := []string{stagedName, scratchName, savedName, changesName, planName}
	if !exists(p.file(replacedName)) { // the replaced data lacks the same paths
		names = append(names, gapsName, scopeName, fileListName)
	}
	for _, name := range names {
		removeErr := os.RemoveAll(p.file(name))
		err = errors.Join(err, removeErr)
	}
	p.removeEmptyWork()
	return err
}

// removeEmptyWork leaves the work directory only if it holds replaced data, and nothing empty next to a host path.
func (p *place) removeEmptyWork() {
	_ = syscall.Rmdir(p.work)
	if p.view != "" {
		_ = syscall.Rmdir(filepath.Dir(p.work))
	}
}

// finish makes the current state final.
func (p *place) finish() error {
	if exists(p.file(patchingName)) {
		if err := rename(p.file(savedName), p.file(replacedName)); err != nil {
			return err
		}
	}
	if err := p.removeMarker(); err != nil {
		return err
	}
	return p.dropStaged()
}

// retire sets the live data aside, so that no task can mistake it for the current copy.
func (p *place) retire() error {
	if err := p.prepare(); err != nil {
		return err
	}
	return p.withLive(func(live string) error { return rename(live, p.file(replacedName)) })
}

// discard deletes the replaced data.
func (p *place) discard() error {
	if err := volume.CheckUnmounted(p.outside(p.work)); err != nil {
		return err
	}
	defer p.removeEmptyWork()
	return os.RemoveAll(p.work)
}
