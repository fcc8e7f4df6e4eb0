package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/data/checkpointindex"
	"github.com/gitopsd/gitopsd/cluster/disk/filetree"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
)

// This file takes checkpoints. It copies ahead while the old task runs, and adds the last changes before the new one
// starts. A checkpoint that fails is recorded as skipped, and the update goes on.

const (
	// copyStallLimit is how long a copy may make no progress.
	copyStallLimit = 2 * time.Minute
	// remoteAheadTimeout limits the wait for another node, whose progress is unknown.
	remoteAheadTimeout = time.Hour
	// finalTimeout limits the last pass, for each [checkpoint.WholeCopyBytes].
	finalTimeout   = 30 * time.Second
	publishTimeout = 2 * time.Second
	maxPause       = 900 * time.Millisecond
	// maxUnnoticedPause replaces it while a database has no client.
	maxUnnoticedPause = 20 * time.Second
	pauseAttempts     = 3
	aheadPasses       = 3
	// settleTime is the length of a pass after which another one leaves less to do in the downtime.
	settleTime = 2 * time.Second
)

// keeper implements [taskrun.DataKeeper].
type keeper struct {
	*service
	store *copyIndex

	stacks    sync.Map // a *sync.RWMutex by stack, for the entries of its copies; see [keeper.lockCopies]
	copying   sync.Map // a *sync.Mutex by the key of a volume, for its drafts
	clocks    sync.Map // *copyClock by task
	drafts    sync.Map // *draft by the name of its copy
	requests  sync.Map // api.CheckpointRequest by task, from its creation; the task is empty if none is due
	watches   sync.Map // *watch by task
	databases sync.Map // *database by task

	publishing sync.Mutex
}

func newKeeper(s *service) *keeper {
	k := &keeper{service: s, store: &copyIndex{Store: checkpointindex.Store(s.cfg.DataRoot)}}
	if s.Worker != nil {
		s.Worker.UseDataKeeper(k)
		for _, e := range k.store.List() {
			if e.IsPartial && e.Task != "" { // the last agent did not get as far as starting that task
				k.requests.Store(e.Task, e.Request)
			}
		}
	}
	return k
}

// draft is an unfinished checkpoint of one volume.
type draft struct {
	checkpoint.Target
	place  *place
	data   string // the path of the copy within [withPlaces]
	mirror filetree.Mirror
	// hadSocket is set if the old version served on a Unix socket in it, whose clients cannot be observed.
	hadSocket bool
	// isUnlogged is [state.Copy.HasUnloggedTables] in any log format.
	isUnlogged bool
	hasBegun   bool
	// selection is set if only some files are copied.
	selection *selection
	listing   listing
	clock     *copyClock // of the task that is copying it
	deaths    int        // of earlier agents, while they were copying it
}

func (k *keeper) lockOf(stack string) *sync.RWMutex {
	lock, _ := k.stacks.LoadOrStore(stack, &sync.RWMutex{})
	return lock.(*sync.RWMutex)
}

// lockCopies allows new copies of some volumes of a stack. A large one takes minutes, so those of others go on.
func (k *keeper) lockCopies(stack string, vols ...state.Volume) (unlock func()) {
	keys := map[string]bool{}
	for _, vol := range vols {
		keys[volumes.Key(vol)] = true
	}
	var locks []sync.Locker
	for _, key := range state.Keys(keys) {
		lock, _ := k.copying.LoadOrStore(key, &sync.Mutex{})
		locks = append(locks, lock.(*sync.Mutex))
	}
	locks = append(locks, k.lockOf(stack).RLocker())
	for _, lock := range locks {
		lock.Lock()
	}
	return func() {
		for _, lock := range locks {
			lock.Unlock()
		}
	}
}

// Prepare implements [taskrun.DataKeeper].
func (k *keeper) Prepare(ctx context.Context, task state.Task, digests map[string]string) {
	if err := k.recordLinks(ctx, k.View().ServiceSpec(task.Spec), task.Stack); err != nil {
		k.Logger.Warn("failed to prepare a checkpoint", "task", task.ID, "err", err)
	}
	if len(task.Renewing) > 0 { // the same task may have been prepared for another spec
		k.requests.Delete(task.ID)
	}
	request := k.requestFor(task, digests)
	request.IsFinal = false
	k.requests.Store(task.ID, request) // its predecessor may be gone by the start
	k.askNodes(ctx, request, remoteAheadTimeout)
}

func (k *keeper) requestFor(task state.Task, digests map[string]string) api.CheckpointRequest {
	if known, ok := k.requests.LoadAndDelete(task.ID); ok {
		return known.(api.CheckpointRequest)
	}
	if request, isDue := checkpoint.RequestFor(k.View(), task, digests); isDue {
		return request
	}
	return api.CheckpointRequest{}
}

// BeforeStart implements [taskrun.DataKeeper].
func (k *keeper) BeforeStart(ctx context.Context, task state.Task, digests map[string]string, pid func(string) int) {
	request := k.requestFor(task, digests)
	request.IsFinal = true
	k.askNodes(ctx, request, finalLimit(k.View(), task.ID, 0))
	if k.watchOf(task.ID) == nil { // its databases have no checkpoint on this node
		k.beginWatch(task.ID, nil, nil, nil, &hostWatch{})
	}
	k.noteStart(task)
	k.returnFiles(ctx, task, pid)
}

// finalLimit returns how long the last pass over some bytes may add to the downtime of a task.
func finalLimit(v *state.View, task string, bytes int64) time.Duration {
	e, _ := v.Tasks.Get(task)
	limit := min(finalTimeout, cmp.Or(v.ServiceSpec(e.Value.Spec).Update.Deadline.Std()/2, finalTimeout))
	return limit * time.Duration(1+bytes/checkpoint.WholeCopyBytes)
}

// askNodes has each node with data of a task do its share. It waits for another node up to a limit.
func (k *keeper) askNodes(ctx context.Context, request api.CheckpointRequest, limit time.Duration) {
	if request.Task == "" {
		return
	}
	v := k.View()
	request.Index = v.Index
	nodes := map[string]bool{}
	for _, target := range checkpoint.Targets(v, request) {
		nodes[target.Volume.Node] = true
	}
	clock := k.clockOf(request.Task)
	defer clock.start()()
	ask := func(node string) (struct{}, error) {
		if node == k.ID {
			return struct{}{}, k.checkpoint(ctx, request)
		}
		if !volumes.IsReachable(v, node) {
			return struct{}{}, peer.ErrAbsent
		}
		limited, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		clock.advanceTo(time.Now().Add(limit))
		return peer.Call(limited, k.Peers.Node(node).Long(), api.NodeCheckpoint.Call, request, nil)
	}
	for _, answer := range peer.Each(v, state.Keys(nodes), ask) {
		if answer.Err != nil {
			k.Logger.Warn("failed to take a checkpoint", "task", request.Task, "on", answer.Name, "err", answer.Err)
		}
	}
}

func (k *keeper) serveCheckpoint(ctx context.Context, _ api.Reader, request api.CheckpointRequest) (struct{}, error) {
	ctx, cancel := context.WithTimeout(ctx, remoteAheadTimeout)
	defer cancel()
	control.Await(ctx, k.State, request.Index)
	task, isKnown := k.View().Tasks.Get(request.Task)
	isNew := task.Value.Done.IsZero() || len(task.Value.Renewing) > 0
	if !isKnown || task.Value.Node != api.CallerOf(ctx).Node || !isNew {
		return struct{}{}, api.Conflictf("the caller has no such new task")
	}
	defer k.clocks.Delete(request.Task)
	return struct{}{}, k.checkpoint(ctx, request)
}

// checkpoint copies this node's share of a task's data. A volume gets one checkpoint for each deployment.
func (k *keeper) checkpoint(ctx context.Context, request api.CheckpointRequest) error {
	stack, _, _ := strings.Cut(request.Task, "/")
	var drafts []*draft
	isFirst := !request.IsInterim
	targets := checkpoint.Targets(k.View(), request)
	var vols []state.Volume
	for _, target := range targets {
		vols = append(vols, target.Volume)
	}
	defer k.lockCopies(stack, vols...)()
	k.dropSuperseded(stack, targets)
	for _, target := range targets {
		e, err := k.store.Load(target.ID, target.Volume)
		switch {
		case target.Volume.Node != k.ID:
		case e.ID != "" && !e.IsPartial && (!e.IsRestored || isInUse(k.View(), e.ID)):
			isFirst = isFirst && target.IsIndirect
		default:
			drafts = append(drafts, k.draftOf(target, e, err))
		}
	}
	endAttempt := k.beginAttempt(ctx, drafts) // not deferred, because a panic is a death
	k.copyFirst(ctx, request.Task, drafts)
	if !request.IsFinal || len(drafts) == 0 {
		endAttempt()
		if slices.ContainsFunc(drafts, func(d *draft) bool { return d.Skipped == "" && (d.IsIndirect || d.IsShared) }) {
			k.Worker.PreparePause(ctx) // before the downtime
		}
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, finalLimit(k.View(), request.Task, bytesOf(drafts)))
	defer cancel()
	stopped, running := k.splitByWriters(drafts)
	var unit []*database
	var host *hostWatch
	if isFirst { // before the last pass, so that no write is both missing from the copy and unnoticed
		unit = k.watchDatabases(request.Task, targets, drafts)
		host = k.watchHost(request.Task, stopped, unit)
		defer k.endUnusedWatch(request.Task, host)
	}
	k.finishPaused(ctx, running)
	for _, d := range stopped {
		d.fail(d.pass(ctx, filetree.Pass{}))
	}
	if errors.Is(ctx.Err(), context.Canceled) && api.CallerOf(ctx).Node == "" { // the next agent starts the task
		endAttempt()
		return ctx.Err()
	}
	for _, d := range drafts {
		if d.fail(d.relist(ctx)); d.Skipped == "" {
			d.fail(withPlaces([]*place{d.place}, func() error { return d.mirror.Sync(d.data) }))
		}
	}
	for _, d := range running {
		d.isUnlogged = d.Skipped == "" && hasUnloggedTables(context.WithoutCancel(ctx), d.Path)
		d.HasUnloggedTables = d.isUnlogged && k.View().Format >= unloggedFormat
	}
	if isFirst {
		k.beginWatch(request.Task, drafts, stopped, unit, host)
	}
	return k.commit(ctx, drafts)
}

func (k *keeper) commit(ctx context.Context, drafts []*draft) (err error) {
	var events []state.Event
	for _, d := range drafts {
		k.drafts.Delete(checkpointindex.Name(&d.Copy))
		d.Taken = time.Now().UTC()
		if d.Skipped == "" {
			d.fail(k.store.Put(checkpointindex.Entry{Copy: d.Copy}))
		}
		if d.Skipped != "" {
			putErr := k.store.Put(checkpointindex.Entry{Copy: d.Copy})
			err = errors.Join(err, putErr)
		}
		if d.IsGap() {
			events = append(events, d.skipEvent())
		}
	}
	publishErr := k.publish(context.WithoutCancel(ctx), events...)
	return errors.Join(err, publishErr)
}

// draftOf returns the draft of a target. A new one takes over from the volume's entry, or fails if that is unreadable.
func (k *keeper) draftOf(target checkpoint.Target, earlier checkpointindex.Entry, unreadable error) *draft {
	stored, exists := k.drafts.LoadOrStore(checkpointindex.Name(&target.Copy), &draft{Target: target})
	d := stored.(*draft)
	if exists { // another task may have begun it
		target.Path, target.Skipped, target.LeftOut, target.Bytes = d.Path, d.Skipped, d.LeftOut, d.Bytes
		target.HasList = d.HasList
		d.Target = target
		return d
	}
	d.deaths = earlier.Attempts
	if d.Skipped == "" {
		d.Path = earlier.Path
	}
	d.fail(unreadable) // the entry may be complete, and the data migrated since
	return d
}

// copyFirst locates the new ones of a task's drafts, and copies them ahead. It lists their other files last.
func (k *keeper) copyFirst(ctx context.Context, task string, drafts []*draft) {
	clock := k.clockOf(task)
	var fresh []*draft
	began := time.Now()
	for _, d := range drafts {
		if d.clock = clock; d.hasBegun {
			continue
		}
		d.hasBegun = true
		d.Part.Copy = d.ID
		var err error
		if d.place, err = k.locateIn(&volumes.Operation{ID: d.ID, Stack: d.Stack}, d.Part, d.Volume); err == nil {
			err = k.begin(ctx, d)
		}
		d.fail(err)
		fresh = append(fresh, d)
		clock.showProgress(ctx, bytesOf(fresh))
		d.copyAhead(ctx)
	}
	for _, d := range fresh {
		d.fail(d.list(ctx))
	}
	for pass := 1; pass < aheadPasses && time.Since(began) > settleTime; pass++ {
		began = time.Now()
		for _, d := range fresh {
			d.copyAhead(ctx)
		}
	}
}

func bytesOf(drafts []*draft) (bytes int64) {
	for _, d := range drafts {
		bytes += d.Bytes
	}
	return bytes
}

// dropSuperseded deletes the checkpoints that a new one supersedes, so that it can use their space.
func (k *keeper) dropSuperseded(stack string, targets []checkpoint.Target) {
	v := k.View()
	all := state.CopiesOf(v, stack)
	for _, target := range targets {
		isTaken := func(c state.Copy) bool { return c.ID == target.ID && c.Volume == target.Volume }
		if target.Skipped == "" {
			target.Path = "pending" // it counts as usable
		}
		if !slices.ContainsFunc(all, isTaken) {
			all = slices.Insert(all, 0, target.Copy)
		}
	}
	superseded := checkpoint.SupersededCheckpoints(all)
	for _, e := range k.store.List() {
		if superseded[e.ID] && !e.IsPartial && !isInUse(v, e.ID) {
			k.remove(&e.Copy)
		}
	}
}

// begin chooses the place of a draft's copy, unless its data is to be skipped.
func (k *keeper) begin(ctx context.Context, d *draft) error {
	if d.Skipped != "" {
		return nil
	}
	if err := checkpointindex.RemoveData(&d.Copy); err != nil { // of an earlier agent, or from before a retry
		return err
	}
	d.Path = ""
	if d.Skipped = findObstacle(d.place, k.cfg.DataRoot); d.Skipped != "" {
		return nil
	}
	mayList := k.View().Format >= state.LargeDataFormat && !checkpoint.BelongsToDatabase(k.View(), d.Volume)
	if d.Bytes, d.selection = selectFiles(ctx, d.place, mayList, d.clock.advance); !d.place.hasRoomFor(d.Bytes) {
		return syscall.ENOSPC
	}
	if d.HasList = d.selection != nil; d.HasList {
		d.mirror.Restrict(d.selection.Copied)
	}
	err := withPlaces([]*place{d.place}, func() error { return d.place.useWork(checkpointRoom*d.Bytes, d.place.homes...) })
	if err != nil {
		return err
	}
	d.data = d.place.file(checkpointindex.DataName)
	d.Path = d.place.outside(d.data)
	d.LeftOut = d.place.leftOut
	d.hadSocket = mayHaveSocket(ctx, d.place)
	d.mirror.Skip = d.place.skips
	return k.store.Put(d.partialEntry(d.deaths + 1))
}

const skippedForSpace = "is too large for the free disk space"

// fail gives a draft up if there is an error.
func (d *draft) fail(err error) {
	switch {
	case err == nil || d.Skipped != "":
		return
	case errors.Is(err, syscall.ENOSPC):
		d.Skipped = skippedForSpace
	case errors.Is(err, context.DeadlineExceeded):
		d.Skipped = "could not be copied in time"
	default:
		d.Skipped = fmt.Sprintf("could not be copied: %.200s", withoutFileName(err))
	}
	if d.IsDiscarded = checkpointindex.RemoveData(&d.Copy) != nil; !d.IsDiscarded {
		d.Path = ""
	}
	d.Bytes = 0
	d.HasList = false
	d.IsExclusive = false
}

func (d *draft) skipEvent() state.Event {
	return copyEvent(&d.Copy, catalog.CheckpointSkipped, "%s has no checkpoint: it %s", d.Volume.Name, d.Skipped)
}

func (d *draft) pass(ctx context.Context, pass filetree.Pass) error {
	if d.Skipped != "" {
		return nil
	}
	d.clock.advance()
	d.mirror.Progress = d.clock.add
	check := func() error { return cmp.Or(d.clock.checkAdvancing(), checkSpace(filepath.Dir(d.Path), 0)) }
	return withCheck(ctx, check, func(ctx context.Context) error {
		return withPlaces([]*place{d.place}, func() error { return d.mirror.Update(ctx, d.place.path, d.data, pass) })
	})
}

func (d *draft) copyAhead(ctx context.Context) {
	if d.Skipped != "" {
		return
	}
	settled, err := filetree.Flush(d.place.outside(d.place.base))
	if err == nil {
		err = d.pass(ctx, filetree.Pass{Live: true, Settled: settled})
	}
	if err == nil {
		err = withPlaces([]*place{d.place}, func() error { return d.mirror.Sync(d.data) })
	}
	d.fail(err)
}

func (d *draft) isWrittenBy(task string) bool {
	return slices.ContainsFunc(d.Writers, func(service string) bool {
		if d.Volume.Service == d.Service && service == state.ServiceKey(d.Stack, d.Service) { // each slot has its own
			return strings.HasPrefix(task, state.SlotKey(service, d.Volume.Slot)+".")
		}
		return state.IsTaskOf(task, service)
	})
}

// splitByWriters separates the drafts whose data a task other than the new one may be writing.
func (k *keeper) splitByWriters(drafts []*draft) (stopped, running []*draft) {
	tasks := slices.Collect(maps.Values(k.Worker.RunningContainers()))
	v := k.View()
	own, _ := v.Tasks.Get(drafts[0].Task)
	for id, e := range v.Tasks.Below(drafts[0].Stack + "/") { // these may restart at any moment
		if own.Value.IsAuthorized && e.Value.Key() == own.Value.Key() && e.Value.Slot == own.Value.Slot {
			continue // it is gone, although the log may not say so yet
		}
		if r, _ := v.Reports.Get(id); e.Value.Node == k.ID && !r.Value.HasEnded() && migration.HasStarted(v, e.Value) {
			tasks = append(tasks, id)
		}
	}
	tasks = slices.DeleteFunc(tasks, func(id string) bool { return id == drafts[0].Task })
	for _, d := range drafts {
		switch {
		case d.Skipped != "":
		case d.HasJoinedWriter, slices.ContainsFunc(tasks, d.isWrittenBy):
			running = append(running, d)
		default:
			stopped = append(stopped, d)
		}
	}
	return stopped, running
}

// finishPaused takes the last pass while the writers are frozen. The copy then equals the disk after a power cut.
func (k *keeper) finishPaused(ctx context.Context, drafts []*draft) {
	isWriter := func(task string) bool {
		return slices.ContainsFunc(drafts, func(d *draft) bool { return d.isWrittenBy(task) })
	}
	passAll := func(ctx context.Context) (err error) {
		for _, d := range drafts {
			passErr := d.pass(ctx, filetree.Pass{})
			err = cmp.Or(err, passErr)
		}
		return err
	}
	for attempt := 1; len(drafts) > 0; attempt++ {
		k.Worker.PreparePause(ctx)
		_, err := k.Worker.WhilePaused(ctx, isWriter, k.pauseLimit(drafts), passAll)
		if err == nil {
			return
		}
		for _, d := range drafts {
			if attempt == pauseAttempts {
				d.fail(err)
			}
			d.copyAhead(ctx)
		}
		drafts = slices.DeleteFunc(slices.Clone(drafts), func(d *draft) bool { return d.Skipped != "" })
	}
}

// pauseLimit allows a long pause of databases to which no client is connected. One changed file may have gigabytes.
func (k *keeper) pauseLimit(drafts []*draft) time.Duration {
	v, nets := k.View(), k.Worker.TaskNetwork()
	for _, d := range drafts {
		if !d.IsIndirect || nets == nil {
			return maxPause
		}
		for _, db := range coverage.TasksOf(v, d.Writers) {
			if hasClient, err := nets.HasClients(db.ID); hasClient || err != nil {
				return maxPause
			}
		}
	}
	return maxUnnoticedPause
}
