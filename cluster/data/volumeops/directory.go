package volumeops

import (
	"errors"
	"io"
	"syscall"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Directory is a volume's location on this node, with the staged and the replaced data of one owner. It lets standby
// copies handle data as moves do. Its methods can be repeated after an interruption.
type Directory struct {
	p    *place
	root string
}

// Locate returns the directory of a volume. stackRoot is the data root of its stack, if that has one.
func Locate(nodeRoot, stackRoot, owner string, vol state.Volume) (Directory, error) {
	p, err := locate(nodeRoot, stackRoot, owner, vol)
	return Directory{p, nodeRoot}, err
}

// Read calls f with a path to the live data.
func (d Directory) Read(f func(live string) error) error {
	if err := volume.CheckUnmounted(d.p.path); err != nil {
		return err
	}
	return d.p.withLive(f)
}

// Prepare creates the parent of Staged.
func (d Directory) Prepare() error { return d.p.prepare() }

// Staged returns the path of the data that Install makes live.
func (d Directory) Staged() string { return d.p.file(stagedName) }

// Replaced returns the path of the data that Install or Retire has set aside, or "" if there is none.
func (d Directory) Replaced() string {
	if path := d.p.file(replacedName); exists(path) {
		return path
	}
	return ""
}

// Install makes the staged data live, and sets aside what was there.
func (d Directory) Install() error {
	if exists(d.Staged()) {
		if err := d.Retire(); err != nil {
			return err
		}
		if err := d.p.withLive(func(live string) error { return rename(d.Staged(), live) }); err != nil {
			return err
		}
	}
	if !exists(d.p.path) {
		return errors.New("the staged copy is missing")
	}
	_ = syscall.Rmdir(d.p.work) // it stays if it holds replaced data
	if d.p.vol.Kind == manifest.MountVolume && d.p.vol.Own {
		return volume.MarkMade(d.root, d.p.vol.Name)
	}
	return nil
}

// Retire sets the live data aside, unless that has been done.
func (d Directory) Retire() error {
	if d.Replaced() != "" {
		return nil
	}
	return d.p.retire()
}

// Discard deletes the staged and the replaced data.
func (d Directory) Discard() error { return d.p.discard() }

// CheckSpace returns an error if writing more bytes below dir would touch the space reserved for running services.
func CheckSpace(dir string, bytes int64) error { return checkSpace(dir, bytes) }

// Reserving returns a reader that fails when storing what it reads below dir would touch that reserve.
func Reserving(r io.Reader, dir string) io.Reader { return reservingReader{r, dir} }
