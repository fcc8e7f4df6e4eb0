package standby

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/checkpointindex"
	"github.com/gitopsd/gitopsd/cluster/data/volumeops"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// setAsideCopy keeps a complete copy that Git no longer asks for. That of a deleted volume goes with it.
func (j *job) setAsideCopy(ctx context.Context, dirs []volumeops.Directory) error {
	v := j.View()
	if j.sb.Phase != volumes.StandbyDropping || j.sb.Unwanted.IsZero() || v.Format < state.CopiesFormat {
		return nil
	}
	c, err := j.openCopy()
	var stamp volumes.StandbyCopy
	if err == nil {
		stamp, err = c.Recover()
	}
	if isComplete := err == nil && !stamp.Taken.IsZero(); !isComplete {
		return nil
	}
	for i, vol := range j.sb.Volumes.Outermost() {
		if !v.Volumes.Has(volumes.Key(vol)) {
			continue
		}
		vol.Node = j.ID
		err := dirs[i].SetAsideStaged(ctx, state.Copy{
			ID: checkpointindex.NewID(j.sb.ID), Kind: state.CopyStandby, Stack: j.sb.Stack, Service: j.sb.Service, Volume: vol,
			Taken: api.WallTime(v, stamp.Taken), Created: j.Now().Log,
		})
		if err != nil {
			return err
		}
	}
	return nil
}
