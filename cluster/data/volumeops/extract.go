package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/cluster/disk/treepatch"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file brings back one file or directory of a snapshot, beside the live data. No service stops.

func (s *service) startExtraction(ctx context.Context, r feature.Request, in api.PathSelection) (api.Result, error) {
	op, err := workflow.PlanExtraction(s.View(), r.Stack, in)
	if err != nil {
		return api.Result{}, err
	}
	return s.start(ctx, r, op)
}

func (j *job) extract(ctx context.Context, part volumes.Part) (volumes.PartSnapshot, error) {
	result := part.Snapshot
	repo, s, err := j.openSnapshot(ctx, part)
	if err != nil {
		return result, err
	}
	if s.Consistency == manifest.ConsistencyDump {
		return result, fmt.Errorf("snapshot %.8s is a dump, which has no single files", s.ID)
	}
	err = j.eachPlace(part, func(p *place) error {
		saved := path.Join(s.Volumes[s.NameOf(p.vol)], j.op.Extract)
		if found, err := repo.HasPath(ctx, s.ID, saved); !found {
			return cmp.Or(err, fmt.Errorf("snapshot %.8s does not have %.200q; see `gitopsctl volume snapshots %s` for others",
				s.ID, j.op.Extract, j.op.Stack))
		}
		if err := p.prepareIn(0, p.nearby); err != nil {
			return err
		}
		err := withReserve(ctx, p.outside(p.work), func(ctx context.Context) error {
			return repo.Restore(ctx, s.ID, saved, p.file(scratchName), j.setProgress)
		})
		if err != nil {
			return err
		}
		return p.guarded(func() error {
			target := p.besideOf(j.op.Extract, s.Time)
			result.Extracted = p.outside(target)
			return j.copyBeside(ctx, filepath.Join(p.file(scratchName), path.Base(saved)), target)
		})
	})
	return result, err
}

// besideOf returns a path of the place if only that is gone. Otherwise it returns a new name beside it, or in the
// nearest of its parents that still exists.
func (p *place) besideOf(rel string, taken time.Time) string {
	original := filepath.Join(p.path, rel)
	if !exists(original) && exists(filepath.Dir(original)) {
		return original
	}
	stem := fmt.Sprintf("%.200s.restored-%s", filepath.Base(original), taken.UTC().Format("20060102-150405"))
	name := filepath.Join(nearestExisting(filepath.Dir(original)), stem)
	for n := 2; !hostpath.IsMissing(name) && n < 100; n++ {
		name = filepath.Join(filepath.Dir(name), fmt.Sprint(stem, "-", n))
	}
	return name
}

// copyBeside puts a temporary tree at a new path. After a failure, nothing is there.
func (j *job) copyBeside(ctx context.Context, from, to string) error {
	if exists(to) {
		return &fs.PathError{Op: "restore to", Path: to, Err: fs.ErrExist}
	}
	patch := treepatch.Patch{
		Source: from, Live: to, ConsumesSource: true, Progress: j.addProgress, Skip: func(string) bool { return false },
	}
	diff, err := patch.Compare(ctx, treepatch.Diff{})
	if err == nil {
		err = patch.Apply(ctx, diff.Paths)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(to))
	}
	_, err = filetree.Flush(filepath.Dir(to))
	return err
}
