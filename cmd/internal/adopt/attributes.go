package adopt

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// saveAttributes passes on what Git does not store about the writable repository mounts: owners, modes and empty
// directories. The node applies them to its first copy.
func (p *plan) saveAttributes() error {
	for source, checkout := range p.checkouts {
		info, err := os.Stat(checkout)
		if err != nil {
			return err
		}
		kind := manifest.Mount{Checkout: true, Dir: info.IsDir()}.VolumeKind()
		dir := volume.Dir(p.layout.DataRoot, "", state.Volume{Kind: kind, Name: p.stack + "/" + source})
		tree := filepath.Join(dir, volume.AdoptedDir)
		if err := os.RemoveAll(tree); err != nil {
			return err
		}
		if err := os.MkdirAll(tree, 0o700); err != nil {
			return err
		}
		if !info.IsDir() {
			tree = filepath.Join(tree, path.Base(source))
		}
		if err := p.copyAttributes(checkout, tree); err != nil {
			return err
		}
	}
	return nil
}

// copyAttributes copies the directories and files of a mount without their content.
func (p *plan) copyAttributes(from, to string) error {
	return filepath.WalkDir(from, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		copied := to + name[len(from):]
		switch {
		case err != nil:
		case entry.IsDir() && p.project.isSeparate(from, name):
			return fs.SkipDir
		case entry.IsDir():
			err = os.MkdirAll(copied, 0o700)
		case entry.Type().IsRegular():
			err = os.WriteFile(copied, nil, 0o600)
		default:
			return nil
		}
		if err != nil {
			return err
		}
		if err := copyOwner(info, copied); err != nil {
			return err
		}
		return os.Chmod(copied, info.Mode())
	})
}

// isSeparate reports whether a path below a mounted directory is no part of what the stack takes over with that mount.
func (p *project) isSeparate(source, name string) bool {
	base := filepath.Base(name)
	return name != source &&
		(base == ".git" || base == asideDir || base == valuesDir || p.mounts(name) || manifest.IsCachePath(name[len(source):]))
}
