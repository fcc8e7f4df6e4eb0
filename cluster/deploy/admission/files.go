package admission

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
)

// blobBatch is the number of bytes written with one fsync.
const blobBatch = 8 << 20

// streamThreshold is the size above which a file is streamed to disk instead of being batched in
// memory.
const streamThreshold = 1 << 20

// storeBlobs stores the files that a revision mounts on this node.
func (rv *Reviewer) storeBlobs(loaded *Loaded) error {
	blobs := loaded.Bundle.Blobs
	var batch [][]byte
	size := 0
	flush := func() error {
		if _, err := rv.cfg.Blobs.PutBatch(batch); err != nil {
			return fmt.Errorf("store the files of %s: %w", loaded.Bundle.Revision, err)
		}
		batch, size = nil, 0
		return nil
	}
	for _, digest := range rv.cfg.Blobs.Missing(slices.Collect(maps.Keys(blobs))) {
		if ref := blobs[digest]; loaded.Open != nil && ref.Size > streamThreshold {
			r, err := loaded.Open(ref)
			if err == nil {
				err = errors.Join(rv.cfg.Blobs.PutAs(digest, r), r.Close())
			}
			if err != nil {
				return fmt.Errorf("store file %s of %s: %w", ref.Path, loaded.Bundle.Revision, err)
			}
			continue
		}
		b, err := loaded.Read(blobs[digest])
		if err != nil {
			return fmt.Errorf("read a file of %s: %w", loaded.Bundle.Revision, err)
		}
		batch, size = append(batch, b), size+len(b)
		if size > blobBatch {
			if err := flush(); err != nil {
				return err
			}
		}
	}
	return flush()
}

// RunFileRetention is the controller that protects the files of blocked revisions from garbage
// collection. No release refers to them yet.
func (p *Pipeline) RunFileRetention(ctx context.Context, _ control.Leader) error {
	periodic.Work{Name: "file-retention", Interval: control.GCInterval, Delay: control.GCInterval}.Do(ctx, func(*state.View) {
		if err := p.RetainPendingFiles(ctx); err != nil && ctx.Err() == nil {
			p.cfg.Logger.Warn("failed to retain files of pending revisions", "err", err)
		}
	})
	return ctx.Err()
}

// RetainPendingFiles stores unreferenced files of cached revisions again on a majority of the
// voters, which restarts their grace period.
func (p *Pipeline) RetainPendingFiles(ctx context.Context) error {
	var rendered []*Loaded
	if err := p.Do(ctx, func() error {
		for _, in := range p.revisions {
			rendered = append(rendered, in.loaded)
		}
		return nil
	}); err != nil {
		return err
	}
	named := map[string]bool{}
	for _, digest := range gc.Blobs(p.View()) {
		named[digest] = true
	}
	var errs []error
	for _, loaded := range rendered {
		waiting := slices.DeleteFunc(slices.Collect(maps.Keys(loaded.Bundle.Blobs)), func(digest string) bool {
			return named[digest]
		})
		if len(waiting) == 0 {
			continue
		}
		errs = append(errs, p.storeBlobs(loaded))
		errs = append(errs, p.cfg.Files.Replicate(ctx, waiting))
	}
	return errors.Join(errs...)
}
