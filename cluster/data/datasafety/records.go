package datasafety

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file records a forgotten volume again if a task keeps running on it. Otherwise backups and standby copies
// would leave it out.

// recordInterval gives the scheduler time to replace the tasks that a forgotten volume no longer binds.
const recordInterval = 2 * time.Second

// recorder remembers the keys of the volumes that had no record at its last step.
type recorder struct{ unrecorded []string }

func runRecorder(ctx context.Context, l control.Leader) error {
	var r recorder
	work := periodic.Work{
		Name: "volume-records", Log: l, WakesOn: periodic.Tables("volumes", "nodes", "reports"),
		Delay: recordInterval, Pause: recordInterval,
	}
	return work.Run(ctx, func(ctx context.Context, v *state.View) (interval time.Duration, err error) {
		if len(r.step(v)) > 0 {
			again := recorder{r.unrecorded}
			err = l.Do(ctx, func() error {
				v := l.View()
				return l.ProposePlan(ctx, &plan.Plan{Items: again.step(v)}, v)
			})
		}
		if len(r.unrecorded) > 0 {
			interval = recordInterval
		}
		return interval, err
	})
}

// step records the volumes that had no record at the last step either, and deletes the identities on removed nodes.
func (r *recorder) step(v *state.View) (items []state.Item) {
	var unrecorded []string
	for _, vol := range volumes.Unrecorded(v) {
		key := volumes.Key(vol)
		if unrecorded = append(unrecorded, key); slices.Contains(r.unrecorded, key) {
			items = append(items, state.Item{state.Put(key, 0, vol)})
		}
	}
	r.unrecorded = unrecorded
	for node := range v.Removed.All() {
		for key, e := range v.Records.Below(identity.Records.OnNode(node).Key("")) {
			vol, _ := v.Volumes.Get(node + "/" + strings.TrimPrefix(key, identity.Records.OnNode(node).Key("")))
			awaitsRecovery := vol.Value.Kind == manifest.MountBind // which must know that it had files
			if v.Nodes.Ref(node) == nil && !awaitsRecovery {
				items = append(items, state.Item{state.Delete[state.Record](key, e.Version)})
			}
		}
	}
	return items
}
