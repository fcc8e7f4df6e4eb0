package diskspace

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/volumedirs"
)

// measureTimeout leaves time to send a partial result.
const measureTimeout = 15 * time.Second

func (n *node) measure(ctx context.Context) (api.NodeDisk, error) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	uses := []api.DiskUse{
		{Kind: "images", Path: n.Store.ImageDir()}, {Kind: "containers", Path: n.Store.ImageDir()},
		{Kind: "volumes", Path: n.DataRoot}, {Kind: "logs", Path: n.LogDir}, {Kind: "state", Path: n.DataDir},
	}
	if _, err := os.Stat(filepath.Join(n.BuildDir, "stacks")); err == nil {
		uses = append(uses, api.DiskUse{Kind: "builds", Path: n.BuildDir})
	}
	uses = append(uses, n.volumeDisks()...)
	counted := []string{n.DataRoot, n.LogDir, n.BuildDir, filepath.Join(n.DataDir, "containerd")}
	var group sync.WaitGroup
	for i := range uses {
		group.Go(func() {
			var err error
			use := &uses[i]
			use.Size, use.Free = fileSystem(use.Path)
			switch use.Kind {
			case "images":
				var all []image
				all, err = n.images(ctx, true)
				use.Used, use.Reclaimable = sizeOf(all), summarize(all, prunedBy(api.PruneRequest{History: true})).Size
			case "host": // walking a media disk would wake it
				use.Used = use.Size - use.Free
			case "containers":
				use.Used, err = n.Store.WritableSize(ctx)
			case "builds":
				use.Used = n.pruneBuildCaches(ctx, true)
				use.Reclaimable, err = use.Used, ctx.Err()
			case "state":
				use.Reclaimable, _ = n.Blobs.Reclaimable() // an unreadable directory makes the size partial too
				fallthrough
			default:
				use.Used, err = treeSize(ctx, use.Path, counted)
			}
			use.Partial = err != nil
		})
	}
	group.Wait()
	return api.NodeDisk{Uses: uses}, nil
}

// volumeDisks returns an entry for each file system with volumes or writable host paths, other than that of the data root.
func (n *node) volumeDisks() (uses []api.DiskUse) {
	seen := map[uint64]bool{}
	v := n.View()
	ofVolumes := volumedirs.OnNode(v, n.ID)
	ofHost := volumedirs.LocalDisks(volumedirs.WritableHostPaths(v, n.ID))
	for _, dir := range slices.Concat([]string{n.DataRoot}, ofVolumes, ofHost) {
		var stat unix.Stat_t
		if unix.Stat(dir, &stat) != nil || seen[stat.Dev] {
			continue
		}
		seen[stat.Dev] = true
		switch {
		case dir == n.DataRoot:
		case slices.Contains(ofVolumes, dir):
			uses = append(uses, api.DiskUse{Kind: "volumes", Path: dir})
		default:
			uses = append(uses, api.DiskUse{Kind: "host", Path: dir})
		}
	}
	return uses
}

// fileSystem returns zeros for a directory that does not exist.
func fileSystem(dir string) (size, free int64) {
	var stat unix.Statfs_t
	if unix.Statfs(dir, &stat) != nil {
		return 0, 0
	}
	return int64(stat.Blocks) * stat.Bsize, int64(stat.Bavail) * stat.Bsize
}

// treeSize returns the allocated bytes below a directory, without the skipped directories and other file systems.
func treeSize(ctx context.Context, dir string, skip []string) (size int64, err error) {
	var root unix.Stat_t
	if err := unix.Stat(dir, &root); err != nil {
		return 0, err
	}
	linked := map[uint64]bool{}
	err = filepath.WalkDir(dir+"/", func(path string, entry fs.DirEntry, err error) error {
		var stat unix.Stat_t
		if err == nil {
			err = unix.Lstat(path, &stat)
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case entry.IsDir() && (stat.Dev != root.Dev || slices.Contains(skip, path)):
			return fs.SkipDir
		case !entry.IsDir() && stat.Nlink > 1:
			if linked[stat.Ino] {
				return nil
			}
			linked[stat.Ino] = true
		}
		size += stat.Blocks * 512
		return ctx.Err()
	})
	return size, err
}
