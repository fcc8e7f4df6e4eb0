package datasafety

import (
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/backup/failover"
	stackplan "github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
)

// This file records which copy of a volume is the newest, while tasks use it. A volume without a running task keeps
// its generation, so that a copy of it stays valid.

// scanInterval is the least time between two searches for changed files. Each sweep has one.
const scanInterval = periodic.Sweep - identityInterval

// usage is what a node remembers of a volume between surveys.
type usage struct {
	index uint64   // of the view that tasks and events are from
	tasks []string // those that mount the volume and are reported as running
	// unreported has the other tasks that mount it. The report of a start follows the start.
	unreported []string
	// events changes with each start, standby pass and backup. advancedFor is its value at the last advance.
	events, advancedFor string
	written             identity.Generation // by the last advance
	scanned             time.Time           // the last search; zero until a task was seen to run
	isReleased          bool                // its marker says that no task uses it
	checkedMounts       string              // the directory and the processes that were last found to agree
}

func (u *usage) update(v *state.View, vol state.Volume) {
	if u.index == v.Index {
		return
	}
	u.index = v.Index
	u.tasks = nil
	u.unreported = nil
	u.events = ""
	for _, task := range (volumes.Group{vol}).Tasks(v) {
		if r, _ := v.Reports.Get(task); r.Value.Running() {
			u.tasks = append(u.tasks, task)
			u.events += fmt.Sprintln(task, r.Value.Attempt)
		} else {
			u.unreported = append(u.unreported, task)
		}
	}
	if len(u.tasks) == 0 {
		return
	}
	if s := failover.CopyOf(v, vol); s != nil {
		u.events += s.Copy(v).Taken.String()
	}
	for _, b := range volumestatus.Backups(v, stackplan.Now{Log: v.At, Wall: v.At}, vol.Stack) {
		if isAmong(vol, b.Volumes) {
			u.events += b.Snapshot
		}
	}
}

// trackUsage returns the next identity of a volume whose disk has passed verification.
func (w identityWatch) trackUsage(v *state.View, vol state.Volume, e state.Entry[identity.Identity]) identity.Identity {
	id := e.Value
	disk, ok := w.disk.(volumeid.GenerationDisk)
	if !ok || v.Format < volumeid.GenerationFormat {
		return id
	}
	u := w.usages[volumes.Key(vol)]
	if u == nil {
		u = &usage{}
		w.usages[volumes.Key(vol)] = u
	}
	u.update(v, vol)
	pids, isRunning := w.processesOf(u.tasks)
	if id.Elsewhere = w.findOtherMount(u, vol, id, pids); id.Elsewhere != "" {
		id.Problem = w.disk.Verify(vol, id)
		return id
	}
	isObserved := !u.scanned.IsZero() || len(u.tasks) == 0 // a new agent knows no processes yet
	if justStarted, _ := w.processesOf(u.unreported); isObserved && !isRunning && len(justStarted) == 0 {
		w.release(u, vol, id)
	}
	if !isRunning {
		return id
	}
	isScanDue := time.Since(u.scanned) >= scanInterval
	if isScanDue {
		u.scanned = time.Now()
	}
	isDue := u.events != u.advancedFor || u.written != id.Generation || u.isReleased
	if !isDue && (!isScanDue || !disk.HasChanged(vol, id)) {
		return id
	}
	next := volumeid.NextGeneration(e)
	written, err := disk.Advance(vol, id, next)
	if err != nil {
		w.log.Debug("failed to advance the generation of a volume; retrying", "volume", vol.Name, "err", err)
		return id
	}
	if written == next {
		u.advancedFor = u.events
		u.written = written
		u.isReleased = false
	}
	if !written.IsBehind(id.Generation) { // the disk may have changed since it was verified
		id.Generation = written
	}
	return id
}

// release records once that no task uses a volume.
func (w identityWatch) release(u *usage, vol state.Volume, id identity.Identity) {
	if dir, ok := w.disk.(volumeid.Dir); ok && !u.isReleased {
		u.isReleased = dir.Release(vol, id) == nil // the next survey tries again
	}
}

// processesOf returns the main processes of the tasks' containers, and whether any task runs.
func (w identityWatch) processesOf(tasks []string) (pids []int, isRunning bool) {
	if w.processes == nil {
		return nil, len(tasks) > 0
	}
	for _, task := range tasks {
		pids = append(pids, w.processes(task)...)
	}
	slices.Sort(pids)
	return pids, len(pids) > 0
}

// findOtherMount returns the value for [Identity.Elsewhere]. It reads the mount tables only after a change.
func (w identityWatch) findOtherMount(u *usage, vol state.Volume, id identity.Identity, pids []int) string {
	dir, ok := w.disk.(volumeid.Dir)
	if !ok || len(pids) == 0 {
		return ""
	}
	mounts := fmt.Sprint(dir.Inode(vol, id), pids)
	if mounts == u.checkedMounts {
		return ""
	}
	other := dir.MountedElsewhere(vol, id, pids)
	if other == "" {
		u.checkedMounts = mounts
	}
	return other
}
