package volumeops

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/cluster/volume"
	"github.com/gitopsd/gitopsd/cluster/worker"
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

// place is the location of a volume on this node, with one operation's work directory for it. Data is
// exchanged by renames only, and only discard deletes data that was ever live.
type place struct {
	vol        state.Volume
	base, path string
	work       string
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
	if base == volume.Base(nodeRoot, "", vol) { // only an admin can link the node's own directories
		if err := os.MkdirAll(base, 0o755); err != nil {
			return nil, err
		}
		if base, err = filepath.EvalSymlinks(base); err != nil {
			return nil, err
		}
	}
	p := &place{vol: vol, base: base, path: filepath.Join(base, rel)}
	name := fmt.Sprintf("%s-%.8s-%.40s", operation, manifest.Hash(rel), filepath.Base(rel))
	p.work = filepath.Join(base, volume.WorkDir, name)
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

// prepare creates the work directory, and checks that the volume can be renamed.
func (p *place) prepare() error {
	if err := volume.CheckUnmounted(p.path); err != nil {
		return err
	}
	if err := os.MkdirAll(p.base, 0o755); err != nil {
		return err
	}
	root, err := os.OpenRoot(p.base)
	if err != nil {
		return err
	}
	defer root.Close()
	rel, err := filepath.Rel(p.base, p.path) // a host path may be the base itself
	return errors.Join(err, root.MkdirAll(filepath.Dir(rel), 0o755), os.MkdirAll(p.work, 0o700))
}

// withLive calls f with a path to the volume that stays valid if a parent is replaced by a link.
func (p *place) withLive(f func(live string) error) error {
	parent, err := worker.OpenReal(filepath.Dir(p.path))
	if err != nil {
		return err
	}
	defer parent.Close()
	return f(fmt.Sprintf("/proc/self/fd/%d/%s", parent.Fd(), filepath.Base(p.path)))
}

// rename durably moves a file that may be missing. It never replaces one.
func rename(from, to string) error {
	if !exists(from) {
		return nil
	}
	if exists(to) {
		return &fs.PathError{Op: "rename to", Path: to, Err: fs.ErrExist}
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(durable.Sync(filepath.Dir(to)), durable.Sync(filepath.Dir(from)))
}

// swap makes the staged data live and keeps the replaced data.
func (p *place) swap() error {
	if !exists(p.file(stagedName)) {
		return errors.New("the staged copy is missing")
	}
	if exists(p.file(gapsName)) {
		return p.guarded(p.exchange)
	}
	if err := errors.Join(os.Mkdir(p.file(markerName), 0o700), durable.Sync(p.work)); err != nil {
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
	if exists(p.file(journalName)) {
		return p.guarded(p.undoExchange)
	}
	if !exists(p.file(markerName)) {
		return nil
	}
	return p.withLive(func(live string) error {
		if !exists(p.file(stagedName)) {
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

func (p *place) removeMarker() error {
	for _, name := range []string{markerName, journalName} {
		if exists(p.file(name)) {
			return errors.Join(os.Remove(p.file(name)), durable.Sync(p.work))
		}
	}
	return nil
}

// dropStaged deletes the temporary data, unless revert may need it to recognize its state.
func (p *place) dropStaged() error {
	if exists(p.file(markerName)) || exists(p.file(journalName)) {
		return nil
	}
	err := errors.Join(os.RemoveAll(p.file(stagedName)), os.RemoveAll(p.file(scratchName)), os.RemoveAll(p.file(gapsName)))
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
