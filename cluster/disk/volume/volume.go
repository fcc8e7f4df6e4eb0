// Package volume is where a node keeps volumes on its disk. Below its data root, a named volume is a directory of volumes/, an anonymous one a directory of anonymous/ for
// its stack, its slot and its target, and the data paths and seeds of a stack are below data/, or where the stack says.
//
// [Make] makes what a task mounts, [Dir] says where it is, to the worker as to those who tell people of it, and [Remove] takes it away. Only directories are removed that
// this node made, and only what is in them: links are removed, not followed, and where something is mounted nothing is.
//
// Which node has a volume is decided in reconcile/data, and feature/datasafety warns about data at risk.
package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Directories below the data root. In madeDir there is a file for each named volume whose directory this node made: what was there before is a person's.
const (
	volumesDir = "volumes"
	madeDir    = "made"
	dataDir    = "data"
)

// WorkDir is the directory, next to volumes, that holds their staged and replaced data.
const WorkDir = ".gitopsd"

// IdentityDir is the directory, next to volumes, that holds the markers of their identities.
const IdentityDir = ".gitopsd-identity"

// Base returns the directory that contains [Dir] and that no container can replace.
func Base(root, own string, vol state.Volume) string {
	switch {
	case vol.Kind == manifest.MountVolume:
		return filepath.Join(root, volumesDir)
	case vol.Kind == manifest.MountAnonymous:
		return filepath.Join(root, "anonymous")
	case vol.Kind.IsWorkCopy():
		return filepath.Join(root, workCopiesDir)
	case own != "" && !vol.Own:
		return filepath.Clean(own)
	}
	return filepath.Join(root, dataDir)
}

// MarkMade records that this node created the directory of a named volume, so that [Remove] deletes it.
func MarkMade(root, name string) error {
	if err := os.MkdirAll(filepath.Join(root, madeDir), 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(root, madeDir, name), nil, 0o600)
}

// CheckUnmounted returns an error if a file system is mounted at or below a path without symbolic links.
func CheckUnmounted(path string) error {
	mounted, err := mountsBelow(path)
	if len(mounted) > 0 {
		return fmt.Errorf("a file system is mounted at %s; unmount it first", mounted[0])
	}
	return err
}

// Dir is where a volume is on its node, whose data root is given. Own is the data root of the volume's stack, "" where it has none. A volume whose driver options say
// where it is has no directory of its own; it is for the caller to know it.
func Dir(root, own string, vol state.Volume) string {
	switch vol.Kind {
	case manifest.VolumeWorkCopy, manifest.VolumeWorkCopyFile:
		return filepath.Join(root, workCopiesDir, WorkCopyPath(vol))
	case manifest.MountBind, manifest.VolumeSuperseded:
		return vol.Name
	case manifest.MountVolume:
		return filepath.Join(root, volumesDir, vol.Name)
	case manifest.MountAnonymous:
		return filepath.Join(root, anonymousDir(vol.Name))
	}
	if own != "" && !vol.Own { // one of our own was made before the stack had a root of its own
		return filepath.Join(own, strings.TrimPrefix(vol.Name, vol.Stack+"/"))
	}
	return filepath.Join(root, dataDir, vol.Name)
}

// ValidName says whether the name of a named volume is that of one directory: nothing that leads to another place.
func ValidName(name string) bool {
	return filepath.IsLocal(name) && filepath.Base(name) == name && name != "." && name != WorkDir && name != IdentityDir
}

// anonymousDir is where an anonymous volume is, below the data root: one directory for its stack, its slot and its target, whatever they are called.
func anonymousDir(name string) string {
	stack, rest, _ := strings.Cut(name, "/")
	slot, target, _ := strings.Cut(rest, "/")
	return filepath.Join("anonymous", stack, slot, url.PathEscape(target))
}

// Make makes the directory of a named volume where there is none, and notes that it did.
func Make(root, name string) error {
	dir := filepath.Join(root, volumesDir)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	err := os.Mkdir(filepath.Join(dir, name), 0o755)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return MarkMade(root, name)
}

// Remove removes a volume's directory. That it is not there is no error. kept says that it was not made by this node, so that it stays. An error says why nothing, or
// not all of it, could be removed: it may be tried again.
func Remove(root string, vol state.Volume) (kept bool, err error) {
	base := root
	var rel string
	switch vol.Kind {
	case manifest.MountVolume:
		base, rel = filepath.Join(base, volumesDir), vol.Name
		if !ValidName(rel) {
			return false, fmt.Errorf("invalid volume name %q", vol.Name)
		}
		if _, err := os.Lstat(filepath.Join(root, madeDir, rel)); errors.Is(err, fs.ErrNotExist) {
			_, err := os.Lstat(filepath.Join(base, rel))
			return err == nil, nil // it is gone already: the log could not be told
		}
	case manifest.MountAnonymous:
		rel = anonymousDir(vol.Name)
		if strings.Count(rel, "/") != 3 || !strings.HasPrefix(vol.Name, vol.Stack+"/") {
			return false, fmt.Errorf("invalid anonymous volume name %q", vol.Name)
		}
	case manifest.MountData, manifest.MountContent:
		base = filepath.Join(base, dataDir)
		if rel = filepath.Clean(vol.Name); !strings.HasPrefix(rel, vol.Stack+"/") {
			return false, fmt.Errorf("path %q is outside the data directory of stack %s", vol.Name, vol.Stack)
		}
	case manifest.VolumeWorkCopy, manifest.VolumeWorkCopyFile:
		base = filepath.Join(base, workCopiesDir)
		rel = WorkCopyPath(vol)
	default:
		return false, fmt.Errorf("cannot remove a mount of type %s", vol.Kind)
	}
	if err := removeTree(base, rel); err != nil {
		return false, err
	}
	switch vol.Kind {
	case manifest.MountVolume:
		err = os.Remove(filepath.Join(root, madeDir, rel))
	case manifest.MountAnonymous: // the slot's directory and the stack's, where this was the last in it
		slot := filepath.Dir(filepath.Join(base, rel))
		if syscall.Rmdir(slot) == nil {
			_ = syscall.Rmdir(filepath.Dir(slot))
		}
	}
	return false, err
}

// removeTree removes a file or directory below base with all that is in it. Links in the way to it may not lead out of base; those in it are removed, not followed.
func removeTree(base, rel string) error {
	root, err := os.OpenRoot(base)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer root.Close()
	real, err := filepath.EvalSymlinks(filepath.Dir(filepath.Join(base, rel)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	mounted, err := mountsBelow(filepath.Join(real, filepath.Base(rel)))
	if err != nil {
		return err
	}
	if len(mounted) > 0 {
		return fmt.Errorf("a file system is mounted at %s; unmount it, or run `gitopsctl volume forget` to keep the files", mounted[0])
	}
	return root.RemoveAll(rel)
}

// MountPoints lists the places where this machine has something mounted.
func MountPoints() ([]string, error) { return mountsBelow("/") }

// mountsBelow lists the places at or below a directory where this machine has something mounted.
func mountsBelow(dir string) ([]string, error) {
	mounts, err := readMounts()
	var out []string
	for _, m := range mounts {
		if manifest.IsWithin(m.Mountpoint, dir) {
			out = append(out, m.Mountpoint)
		}
	}
	return out, err
}
