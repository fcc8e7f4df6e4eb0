package volumeops

import (
	"context"
	"errors"
	"fmt"

	"github.com/gitopsd/gitopsd/cluster/data/restic"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file verifies snapshots, and reports which of them are damaged.

// readSnapshot reads all of a part's snapshot.
func (j *job) readSnapshot(ctx context.Context, index int, part volumes.Part) error {
	repo, s, err := j.openSnapshot(ctx, part)
	if err != nil {
		return err
	}
	if err := repo.Verify(ctx, s.ID, j); err != nil {
		j.noteDamage(index, err)
		return fmt.Errorf("snapshot %.8s cannot be read completely: %w", s.ID, err)
	}
	j.setVerified(index, "")
	return nil
}

// rehearseSnapshot is [job.rehearse] with a report of damage. A restore takes directories from restic's cache, so only
// a complete read shows that earlier damage is gone.
func (j *job) rehearseSnapshot(ctx context.Context, index int, part volumes.Part) error {
	if workflow.DamageOf(j.View(), j.op.Stack, part) != "" {
		if err := j.readSnapshot(ctx, index, part); err != nil {
			return err
		}
	}
	err := j.rehearse(ctx, part)
	j.noteDamage(index, err)
	return err
}

func (j *job) noteDamage(index int, err error) {
	if damage, isDamaged := errors.AsType[restic.DamageError](err); isDamaged {
		j.setVerified(index, fmt.Sprintf("%.300s", damage))
	}
}

func (j *job) setVerified(index int, damage string) {
	if j.verified == nil {
		j.verified = map[int]string{}
	}
	j.verified[index] = damage
}
