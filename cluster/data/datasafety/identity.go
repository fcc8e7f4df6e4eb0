package datasafety

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the identities of a node's volumes, and keeps tasks from starting without their data.

// A node looks at its volumes after each change of the state, of its mounts or of its running containers, and once a
// minute. Starts, passes and backups check the disk themselves.
const (
	// identityInterval applies for afterStart after a container has started or stopped, and while data is missing.
	identityInterval = 2 * time.Second
	afterStart       = time.Minute
)

// identityWatch compares the volumes of one node with their identities.
type identityWatch struct {
	node string
	disk volumeid.Disk
	log  *slog.Logger
	// processes returns the PIDs of a task's running containers. It is nil without real containers.
	processes  func(task string) []int
	forgetDisk func(hostPath string) // also nil without real containers
	// watchRunning calls changed whenever containers have started or stopped. Only the controllers need it.
	watchRunning func(ctx context.Context, changed func())
	usages       map[string]*usage // by volume key; only surveys use it
	wasMissing   map[string]bool   // by host path; only their survey uses it
}

func newIdentityWatch(node string, disk volumeid.Disk, log *slog.Logger) identityWatch {
	return identityWatch{node: node, disk: disk, log: log, usages: map[string]*usage{}, wasMissing: map[string]bool{}}
}

func (w identityWatch) run(ctx context.Context, s control.State) error {
	return w.repeat(ctx, s, "volume-identities", w.survey)
}

func (w identityWatch) repeat(ctx context.Context, s control.State, name string, survey func(*state.View) []state.Item) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	wake := periodic.NewSignal()
	var started atomic.Pointer[time.Time]
	started.Store(new(time.Now()))
	watching.Go(func() { hostpath.WatchMounts(ctx, wake.Set) })
	watching.Go(func() {
		w.watchRunning(ctx, func() {
			started.Store(new(time.Now()))
			wake.Set()
		})
	})
	work := periodic.Work{
		Name: name, Interval: periodic.Sweep, Log: s, WakesOn: periodic.AnyChange, Event: wake.Event,
		Pause: identityInterval, MayHang: true,
	}
	return work.Run(ctx, func(ctx context.Context, v *state.View) (interval time.Duration, _ error) {
		err := control.ProposeAll(ctx, s, "node/"+w.node, survey(v))
		if err != nil {
			w.log.Debug("failed to report the identities of volumes; retrying", "err", err)
		}
		if err != nil || time.Since(*started.Load()) < afterStart || w.hasProblem(v) {
			interval = identityInterval
		}
		return interval, nil
	})
}

// hasProblem reports whether the data of one of the node's volumes is missing.
func (w identityWatch) hasProblem(v *state.View) bool {
	for _, e := range v.Volumes.Below(w.node + "/") {
		if id, _ := identity.Get(v, e.Value); id.Value.Problem != "" {
			return true
		}
	}
	return false
}

// survey reads the disk, and returns the changes that bring the node's identities up to date.
func (w identityWatch) survey(v *state.View) (items []state.Item) {
	if v.Format < state.CausesFormat { // an older leader would not clear an identity after a restore
		return nil
	}
	records := identity.Records.OnNode(w.node)
	for key, e := range v.Records.Below(records.Key("")) {
		if name := strings.TrimPrefix(key, records.Key("")); v.Volumes.Ref(w.node+"/"+name) == nil {
			items = append(items, state.Item{records.Delete(name, e.Version)})
		}
	}
	maps.DeleteFunc(w.usages, func(key string, _ *usage) bool { return v.Volumes.Ref(key) == nil })
	var locked []string
	for _, e := range state.Holds.All(v) {
		locked = append(locked, e.Value.Volumes...)
	}
	loading := workflow.LoadingVolumes(v)
	for key, e := range v.Volumes.Below(w.node + "/") {
		hasOwnSurvey := e.Value.Kind == manifest.MountBind && v.Format >= hostpath.Format
		if hasOwnSurvey || e.Value.Removing != nil || slices.Contains(locked, key) || isAmong(e.Value, loading) {
			continue
		}
		if item := w.surveyVolume(v, e.Value); len(item) > 0 {
			items = append(items, item)
		}
	}
	return items
}

func (w identityWatch) surveyVolume(v *state.View, vol state.Volume) state.Item {
	e, isKnown := identity.Get(v, vol)
	id, stack := e.Value, &manifest.Stack{DataRoot: e.Value.Root} // the volume may outlive its stack
	if st := v.Stacks.Ref(vol.Stack); st != nil && st.Value.Applied != nil {
		if rel := v.Releases.Ref(st.Value.Applied.Release); rel != nil {
			stack = &rel.Value.Stack
		}
	}
	root := identity.RootOf(stack.DataRoot, vol)
	switch {
	case isKnown && id.ID == "": // unreadable
		return nil
	case !volumes.IsPortable(stack, vol), vol.Unwritten, isNested(v, vol), isKnown && id.Root != root:
		return identity.Clear(v, vol)
	case isKnown:
		id.Problem = w.disk.Verify(vol, id)
	}
	if dir, ok := w.disk.(volumeid.Dir); ok && id.Problem != "" && id.Elsewhere == "" {
		id.Elsewhere = dir.CopiedFrom(vol, id)
	}
	if id.Problem == "" { // for known data, this follows a directory that an operator has copied
		stamped, err := w.disk.Stamp(root, vol)
		if err != nil {
			w.log.Debug("failed to mark a volume; retrying", "volume", vol.Name, "err", err)
		} else if (!isKnown || id.ID == identity.Arrived) && stamped != "" {
			id = identity.Identity{ID: stamped, Root: root}
		}
	}
	if id.Problem == "" && id.ID != "" && id.ID != identity.Arrived {
		id = w.trackUsage(v, vol, state.Entry[identity.Identity]{Value: id, Version: cmp.Or(e.Version, v.Index)})
	}
	if id == e.Value {
		return nil
	}
	return state.Item{identity.Put(vol, e.Version, id)}
}

// isNested reports whether a data path lies inside another one, through which a task may delete it.
func isNested(v *state.View, vol state.Volume) bool {
	if vol.Kind != manifest.MountData && vol.Kind != manifest.MountContent {
		return false
	}
	for _, kind := range []manifest.MountKind{manifest.MountData, manifest.MountContent} {
		for _, e := range v.Volumes.Below(state.VolumeKey(vol.Node, kind, vol.Stack+"/")) {
			if volumes.ContainsVolume(e.Value, vol) && !volumes.ContainsVolume(vol, e.Value) {
				return true
			}
		}
	}
	return false
}

func isAmong(vol state.Volume, others []state.Volume) bool {
	return slices.ContainsFunc(others, func(o state.Volume) bool { return o.Node == vol.Node && volumes.ContainsVolume(o, vol) })
}

// checkTask implements [taskrun.DataCheck].
func (w identityWatch) checkTask(v *state.View, t state.Task, spec *manifest.Service, stack *manifest.Stack) error {
	for _, e := range v.Volumes.Below(w.node + "/") {
		vol := e.Value
		if err := w.checkHostPath(v, spec, vol); err != nil {
			return err
		}
		if !volumes.MountsVolume(t, spec, vol) || !volumes.IsPortable(stack, vol) {
			continue
		}
		err := volumeid.CheckDisk(v, w.disk, stack.DataRoot, vol)
		if err != nil && !isAmong(vol, workflow.LoadingVolumes(v)) { // a dump is loaded into an empty volume
			return fmt.Errorf("%w; see `gitopsctl explain %s`", err, catalog.VolumeDataMissing)
		}
	}
	return nil
}
