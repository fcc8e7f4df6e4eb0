// Package standby keeps crash-consistent copies of volumes on other nodes, and fails services over to them.
//
// Package plan makes the decisions. This package proposes them on the leader, does each node's share of the work, and
// serves the API.
package standby

import (
	"context"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/data/standby/standbystatus"
	"github.com/gitopsd/gitopsd/cluster/data/volumeops"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/backup/failover"
	stackplan "github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// stepSpacing limits how much of the decision loop the steps take while the log is busy.
const stepSpacing = 200 * time.Millisecond

type service struct {
	feature.Host
	dataRoot string
	senders  sync.Map // *sender by standby ID, on the node with the original
	pausing  sync.Map // *sync.Mutex by the key of a group's first volume
	scans    sync.Map // scan by standby ID, on the node with the copy
	pullers  sync.Map // *puller by standby ID, on the node with the copy
	// lastPasses has the time.Time at which this process served the last pass of a switchover, by standby ID.
	lastPasses sync.Map
}

// New returns the feature.
func New(host feature.Host, dataRoot string) feature.Feature {
	s := &service{Host: host, dataRoot: dataRoot}
	return feature.Feature{
		Controllers: []control.Controller{
			control.OnLeader("standby copies", runLeader),
			control.OnNode("standby agent", s.runAgent),
		},
		Operations: []feature.Operation{
			feature.On(api.FailOver, failOver), feature.On(api.DiscardStandby, discard),
			feature.On(api.DismissUndoneJob, dismiss),
		},
		Routes: []api.Route{
			api.ListStandbys.Handle(s.list),
			api.NodeStandbyPass.HandleStream(s.sendPass),
			api.NodeStandbyIndex.HandleStream(s.sendIndex),
		},
		Notices: func(v *state.View) []api.Notice {
			return append(standbystatus.Notices(v, s.Now()), standbystatus.ServerNotices(v)...)
		},
		GuardVolume: standbystatus.GuardLastCopy,
	}
}

func runLeader(ctx context.Context, l control.Leader) error {
	stacks, isActive := map[string]bool{}, false
	var seen uint64
	return periodic.OnChange("standbys", l).Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		changed, complete := v.Since(seen, "stacks")
		if !complete || seen == 0 {
			changed, stacks = v.Stacks.Keys(), map[string]bool{}
		}
		for _, stack := range changed {
			if delete(stacks, stack); failover.HasPolicy(v, stack) {
				stacks[stack] = true
			}
		}
		seen = v.Index
		if !isActive && len(stacks) == 0 && !hasStandbys(v) {
			return 0, nil
		}
		var wake time.Time
		if err := step(ctx, l, seen, stacks, &wake); err != nil {
			return 0, err
		}
		isActive = hasStandbys(v) // one more step collects the last reports
		ctxtime.Sleep(ctx, stepSpacing)
		return periodic.Left(l.Now().Log, wake), nil
	})
}

func hasStandbys(v *state.View) bool {
	for range v.Records.Below(volumes.Standbys.Key("")) {
		return true
	}
	return false
}

// step proposes the next changes and sets the log time of the next step. stacks have a policy at the index seen.
func step(ctx context.Context, l control.Leader, seen uint64, stacks map[string]bool, next *time.Time) error {
	names := state.Keys(stacks)
	return l.Do(ctx, func() error {
		v, now := l.View(), l.Now()
		later, complete := v.Since(seen, "stacks")
		if !complete {
			later = v.Stacks.Keys()
		}
		all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(names, later))))
		items, wake := failover.Step(v, now, slices.DeleteFunc(all, func(name string) bool { return !failover.HasPolicy(v, name) }))
		*next = wake
		return l.ProposePlan(ctx, &stackplan.Plan{Items: items}, v)
	})
}

func failOver(ctx context.Context, r feature.Request, ref api.StandbyRef) (api.Result, error) {
	change, message, err := failover.RequestFailover(r.Leader.View(), r.Leader.Now(), ref, r.Actor)
	if err != nil {
		return api.Result{}, err
	}
	return r.Commit(ctx, message, change)
}

func discard(ctx context.Context, r feature.Request, ref api.StandbyRef) (api.Result, error) {
	change, message, err := failover.RequestDiscard(r.Leader.View(), r.Leader.Now(), ref.ID)
	if err != nil {
		return api.Result{}, err
	}
	return r.Commit(ctx, message, change)
}

func dismiss(ctx context.Context, r feature.Request, ref api.UndoneJobRef) (api.Result, error) {
	change, message, err := failover.RequestDismiss(r.Leader.View(), ref.Job)
	if err != nil {
		return api.Result{}, err
	}
	return r.Commit(ctx, message, change)
}

func (s *service) list(_ context.Context, r api.Reader, q api.StackQuery) ([]api.Standby, error) {
	all := []api.Standby{}
	for _, st := range standbystatus.All(s.View(), s.Now()) { // includes removed stacks
		if r.Sees(st.Stack) && (q.Stack == "" || q.Stack == st.Stack) {
			all = append(all, st)
		}
	}
	return all, nil
}

// workDir returns the directory for what belongs to no single volume.
func (s *service) workDir() string { return filepath.Join(s.dataRoot, volume.WorkDir) }

// directories returns this node's locations of the outermost volumes of a standby.
func (s *service) directories(sb *volumes.Standby) (all []volumeops.Directory, err error) {
	for _, vol := range sb.Volumes.Outermost() {
		d, err := volumeops.Locate(s.dataRoot, sb.Roots[vol.Stack], "standby-"+sb.ID, vol)
		if err != nil {
			return nil, err
		}
		all = append(all, d)
	}
	return all, nil
}
