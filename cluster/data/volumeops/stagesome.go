package volumeops

import (
	"context"
	"os"
	"path/filepath"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/cluster/disk/treepatch"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file restores a library whose disk has no room for a second copy. It downloads only the files that differ.

// mayStageSome reports whether a place is a large directory that may have some of its files already.
func (j *job) mayStageSome(s api.Snapshot, p *place) bool {
	_, isSeparate := volumes.SplitReplica(s.Replica)
	isLarge := isSeparate || s.DiskBytes[s.NameOf(p.vol)] > int64(manifest.LargeDirectory)
	info, err := os.Lstat(p.path)
	return isLarge && err == nil && info.IsDir() && !p.vol.Kind.IsWorkCopy() && j.View().Format >= state.LargeDataFormat
}

// stageDiffering stages the databases of a place, and what it lacks or has with another size or time.
func (j *job) stageDiffering(ctx context.Context, repo *restic.Repository, s api.Snapshot, p *place) (*treepatch.Scope, error) {
	if err := p.dropStaged(); err != nil {
		return nil, err
	}
	differing := pathSet{}
	_ = p.walk(ctx, func(f walkedFile) error { // what cannot be read differs
		differing.addDatabase(f)
		return nil
	})
	var bytes int64
	root := s.Volumes[s.NameOf(p.vol)]
	err := repo.Walk(ctx, s.ID, root, func(rel string, node restic.Node) {
		if !differing.covers(rel) && !matchesNode(filepath.Join(p.outside(p.path), rel), node) {
			differing[rel] = true
			if marksDatabaseDirectory(rel) {
				differing[filepath.Dir(rel)] = true
			}
		}
		if differing.covers(rel) {
			bytes += node.Size
		}
	})
	if err == nil {
		err = p.prepareIn(min(bytes, s.DiskBytes[s.NameOf(p.vol)]), append(p.homes, p.nearby)...)
	}
	if err != nil {
		return nil, err
	}
	scope := &treepatch.Scope{Roots: differing.roots()}
	err = withReserve(ctx, p.outside(p.work), func(ctx context.Context) error {
		return repo.RestoreSome(ctx, s.ID, root, scope.Roots, p.file(scratchName), j.setProgress)
	})
	if err != nil {
		return nil, err
	}
	if restored := filepath.Join(p.file(scratchName), filepath.Base(root)); exists(restored) {
		return scope, os.Rename(restored, p.file(stagedName))
	}
	return scope, stageEmpty(p)
}

func matchesNode(path string, node restic.Node) bool {
	info, err := os.Lstat(path)
	switch {
	case err != nil:
		return false
	case node.Type == "file":
		return info.Mode().IsRegular() && info.Size() == node.Size && info.ModTime().Equal(node.Modified)
	}
	return info.IsDir() == (node.Type == "dir")
}
