package standby

import (
	"context"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/data/volumeops"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// This file is the nodes' share of a switchover.

// startTime is how long the first pass after a switchover, which reads all data, leaves the disk to the starting service.
const startTime = 5 * time.Second

// takeSwitchPass takes the pass before the tasks stop, or waits for them and takes the last one.
func (j *job) takeSwitchPass(ctx context.Context, r *volumes.StandbyReport) (err error) {
	if j.sb.Phase == volumes.StandbyPreparing && !control.Until(ctx, j.State, j.sb.CanTakeLastPass) {
		return ctx.Err()
	}
	if j.sb.Phase == volumes.StandbyCatchingUp { // the service must not be down during a download
		if err := j.puller().prefetch(ctx); err != nil {
			return fmt.Errorf("pulling the images: %w", err)
		}
	}
	r.Copy, err = j.puller().update(ctx)
	return err
}

// reuseOldData turns the data that a switchover has set aside into the copy of the next standby. It does so only if this
// process has served the last pass: after a restart, the disk may hold something else, which stays as old data.
func (j *job) reuseOldData(old []volumeops.Directory, r *volumes.StandbyReport) error {
	v := j.View()
	next := j.sb.Reversal(v)
	served, wasServed := j.lastPasses.LoadAndDelete(j.sb.ID)
	if next == nil || !wasServed || len(r.OldData) != len(old) {
		return nil
	}
	c, err := (&job{service: j.service, sb: *next}).openCopy()
	if err != nil {
		return err
	}
	stamp := j.sb.Copy(v)
	stamp.Taken = served.(time.Time).UTC()
	if err := c.Adopt(r.OldData, stamp); err != nil {
		return err
	}
	r.OldData = nil
	for _, d := range old {
		if err := d.Discard(); err != nil { // only its empty work directory is left
			return err
		}
	}
	return nil
}

// reportAdopted reports a copy that reuseOldData has made, so that it can be used before its first pass ends.
func (j *job) reportAdopted(ctx context.Context) {
	c, err := j.openCopy()
	if err != nil {
		return // the first pass reports it
	}
	if stamp, err := c.Recover(); err == nil && !stamp.Taken.IsZero() && j.report(ctx, volumes.StandbyReport{Copy: stamp}) {
		ctxtime.Sleep(ctx, min(startTime, j.sb.Policy.Interval.Std()))
	}
}
