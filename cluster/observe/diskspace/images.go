package diskspace

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	// newFor protects an image between its pull and the report of the task that it is for.
	newFor = 5 * time.Minute
	// keepUnused is how long an unused image stays after its pull while the disk has room.
	keepUnused      = time.Hour
	checkInterval   = 10 * time.Second
	cleanupInterval = 10 * time.Minute
	// pressureInterval is the pause between attempts while the disk stays under pressure.
	pressureInterval = time.Minute
	// A disk is under pressure when its free space is below both limits.
	pressureShare, pressureBytes = 0.15, 5 << 30
)

type image struct {
	api.ImageInfo
	depth int // see reference
	parts map[string]int64
}

// classify returns the images in the order of removal: unused ones, then those of the oldest revisions.
func classify(stored []runtime.StoredImage, v *state.View, now time.Time) []image {
	refs, names := findReferences(v), currentNames(v)
	images := make([]image, len(stored))
	for i, s := range stored {
		ref, isReferenced := refs[s.Digest]
		status := api.ImageUnused
		switch {
		case s.HasContainer, isReferenced && ref.depth == 0,
			slices.ContainsFunc(s.Names, func(name string) bool { return names[name] }):
			status, ref.depth = api.ImageInUse, 0
		case isReferenced:
			status = api.ImageHistory
		case now.Sub(s.Added) < newFor && !s.Imported:
			status, ref.depth = api.ImageNew, 0
		default:
			ref.depth = unreferenced
		}
		images[i] = image{depth: ref.depth, parts: s.Parts, ImageInfo: api.ImageInfo{
			Names: s.Names, Digest: s.Digest, Added: s.Added, Status: status, Imported: s.Imported, Stacks: ref.stacks,
		}}
		images[i].Size = sizeOf(images[i : i+1])
	}
	slices.SortStableFunc(images, func(a, b image) int {
		return cmp.Or(cmp.Compare(b.depth, a.depth), a.Added.Compare(b.Added))
	})
	return images
}

// sizeOf counts each part once.
func sizeOf(images []image) (size int64) {
	parts := map[string]int64{}
	for _, img := range images {
		maps.Copy(parts, img.parts)
	}
	for _, bytes := range parts {
		size += bytes
	}
	return size
}

// summarize lists the selected images with the space that only they take.
func summarize(all []image, isSelected func(image) bool) (out api.NodeImages) {
	for _, img := range all {
		if isSelected(img) {
			out.Images = append(out.Images, img.ImageInfo)
		}
	}
	slices.SortStableFunc(out.Images, func(a, b api.ImageInfo) int { return a.Added.Compare(b.Added) })
	out.Size = sizeOf(all) - sizeOf(slices.DeleteFunc(slices.Clone(all), isSelected))
	return out
}

func prunedBy(req api.PruneRequest) func(image) bool {
	return func(img image) bool {
		isSpare := img.Status == api.ImageUnused || (req.History && img.Status == api.ImageHistory)
		return isSpare && (req.Imported || !img.Imported)
	}
}

// isExpired reports whether an image goes even if the disk has room.
func (n *node) isExpired(img image, now time.Time) bool {
	return img.depth > n.History && (img.Status == api.ImageHistory || now.Sub(img.Added) >= keepUnused)
}

func (n *node) images(ctx context.Context, withSizes bool) ([]image, error) {
	stored, err := n.Store.StoredImages(ctx, withSizes)
	return classify(stored, n.View(), time.Now()), err
}

func (n *node) list(ctx context.Context) (api.NodeImages, error) {
	all, err := n.images(ctx, true)
	listed := summarize(all, func(image) bool { return true })
	listed.BuildCaches = n.pruneBuildCaches(ctx, true)
	return listed, err
}

// pruneBuildCaches clears the caches of the stacks that this node is not building, and returns their size. A dry run
// measures all of them.
func (n *node) pruneBuildCaches(ctx context.Context, isDryRun bool) (total int64) {
	dirs, _ := filepath.Glob(filepath.Join(n.BuildDir, "stacks", "*", "cache*")) // also what an interruption has left
	for _, dir := range dirs {
		size, _ := treeSize(ctx, dir, nil) // a lower bound will do
		isInUse := false
		for _, e := range builds.Builds.Below(n.View(), filepath.Base(filepath.Dir(dir))+"/") {
			isInUse = isInUse || e.Value.Phase == builds.BuildRunning && e.Value.Node == n.ID
		}
		trash := dir + "-" + rand.Text()[:4] // BuildKit must never find half of a cache
		if isDryRun || !isInUse && os.Rename(dir, trash) == nil && os.RemoveAll(trash) == nil {
			total += size
		}
	}
	return total
}

func (n *node) prune(ctx context.Context, req api.PruneRequest) (api.NodeImages, error) {
	if req.Imported && !n.Worker.IsSettled() && !isUnderPressure(n.Store.ImageDir()) {
		return api.NodeImages{}, api.Conflictf("the node does not know yet which images are in use; try again later")
	}
	all, err := n.images(ctx, true)
	if err != nil || req.DryRun {
		return summarize(all, prunedBy(req)), err
	}
	removed, err := n.remove(ctx, all, prunedBy(req), "request of "+api.CallerOf(ctx).Name)
	return summarize(all, func(img image) bool { return removed[img.Digest] }), err
}

// remove goes through the images in order, and returns the digests that it removed.
func (n *node) remove(ctx context.Context, all []image, goes func(image) bool, why string) (map[string]bool, error) {
	n.removing.Lock()
	defer n.removing.Unlock()
	removed := map[string]bool{}
	for _, img := range all {
		if !goes(img) {
			continue
		}
		isGone, err := n.Store.RemoveImage(ctx, img.Digest)
		if err != nil {
			return removed, err
		}
		removed[img.Digest] = isGone
		if isGone {
			n.Logger.Info("removed an image", "image", img.Names[0], "status", img.Status, "why", why)
		}
	}
	return removed, nil
}

// clean removes expired images, and more while the disk is under pressure. It spares all imported ones.
func (n *node) clean(ctx context.Context, isSettled bool, isUnderPressure func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, pruneTimeout)
	defer cancel()
	all, err := n.images(ctx, false)
	if err != nil {
		return err
	}
	isSpare, now := prunedBy(api.PruneRequest{History: true}), time.Now()
	_, err = n.remove(ctx, all, func(img image) bool {
		return isSpare(img) && ((isSettled && n.isExpired(img, now)) || isUnderPressure())
	}, "retention or disk pressure")
	return err
}

func (n *node) run(ctx context.Context, _ control.State) error {
	pressure := func() bool { return isUnderPressure(n.Store.ImageDir()) }
	var cleaned time.Time
	periodic.Work{Name: "image-cleanup", Interval: checkInterval, Delay: checkInterval}.Do(ctx, func(*state.View) {
		// A full disk can keep the node from settling, so pressure does not wait for that.
		isSettled, since := n.Worker.IsSettled(), time.Since(cleaned)
		isLow := pressure() || isUnderPressure(n.BuildDir)
		if (isSettled && since >= cleanupInterval) || (since >= pressureInterval && n.View().Index > 0 && isLow) {
			if isUnderPressure(n.BuildDir) { // first, because a rollback needs no cache
				n.pruneBuildCaches(ctx, false)
			}
			if err := n.clean(ctx, isSettled, pressure); err != nil && ctx.Err() == nil {
				n.Logger.Warn("failed to remove unused images", "err", err)
			}
			keepSpares := !isUnderPressure(n.DataDir)
			if err := n.Blobs.Reclaim(keepSpares); err != nil {
				n.Logger.Warn("failed to remove unused copies of mounted files", "err", err)
			}
			cleaned = time.Now()
		}
	})
	return nil
}

func isUnderPressure(dir string) bool {
	size, free := fileSystem(dir)
	return float64(free) < min(float64(size)*pressureShare, pressureBytes)
}
