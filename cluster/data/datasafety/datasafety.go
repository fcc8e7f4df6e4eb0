// Package datasafety reports data that is at risk and lets an operator resolve it: volumes whose data is missing or
// that have copies on several nodes, and containers that keep much data outside any volume.
package datasafety

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/disklook"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/decide"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// New returns the feature.
func New(host feature.Host) feature.Feature {
	layers := &layerWatch{node: host.ID, worker: host.Worker, log: host.Logger}
	return feature.Feature{
		Controllers: []control.Controller{
			control.OnNode("writable-layers", layers.run),
			watchPaths(host.ID, writtenScratch, tickInterval, func(*state.View) map[string]string {
				return host.Worker.WrittenImageScratch()
			}),
			watchPaths(host.ID, formerPaths, formerPathInterval, func(v *state.View) map[string]string {
				return findFormerPaths(v, host.ID, host.Worker)
			}),
		},
		Operations: []feature.Operation{feature.On(api.ChooseVolume, choose)},
		Notices:    notices,
	}
}

// NewIdentities returns the feature that keeps the records and identities of volumes true to the nodes' disks.
func NewIdentities(host feature.Host, dataRoot string) feature.Feature {
	watch := newIdentityWatch(host.ID, volumeid.Dir(dataRoot), host.Logger)
	watch.processes = host.Worker.RunningPIDs
	watch.watchRunning = host.Worker.WatchRunning
	watch.forgetDisk = host.Worker.ForgetDisk
	host.Worker.UseDataCheck(watch.checkTask)
	return feature.Feature{
		Controllers: []control.Controller{
			control.OnNode("volume identities", watch.run),
			control.OnNode("host paths", watch.runHostPaths),
			control.OnLeader("volume records", runRecorder),
		},
		Operations: []feature.Operation{feature.On(api.AcceptVolume, accept)},
		Routes:     disklook.MountRoutes(host),
		Notices: func(v *state.View) []api.Notice {
			now := host.Now()
			return slices.Concat(missingNotices(v, now), unreachableNotices(v, now), cloneNotices(v, now.Wall))
		},
	}
}

func notices(v *state.View) (out []api.Notice) {
	for _, split := range volumes.Splits(v) {
		out = append(out, api.Notice{Stack: split.Stack, Reason: split.Reason})
	}
	return slices.Concat(out, layerNotices(v), scratchNotices(v), formerPathNotices(v), unfencedNotices(v))
}

// choose runs in the decision loop, so that no task is placed on a copy while it is being rejected.
func choose(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	results := make(chan api.Result, 1)
	err := r.Leader.Do(ctx, func() error {
		v := r.Leader.View()
		if v.Volumes.Ref(r.Volume) == nil {
			return api.NotFoundf("volume", r.Volume, v.Volumes.Keys())
		}
		changes, message, err := decide.ChooseVolume(v, r.Volume, r.Leader.Now())
		if err != nil {
			return api.Conflictf("%v", err)
		}
		result := api.Result{Index: v.Index, Message: message}
		if len(changes) > 0 {
			result, err = r.Commit(ctx, message, changes...)
		}
		results <- result
		return err
	})
	if err != nil {
		return api.Result{}, err
	}
	return <-results, nil
}

// RecordStop notes in a node's data root that all its tasks have stopped, so that a later copy of it is complete.
func RecordStop(dataRoot string) error { return volumeid.Dir(dataRoot).ReleaseAll() }
