package volumeops

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gitopsd/gitopsd/cluster/disk/treepatch"
	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/operate/checkpoint"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
)

// This file proves that restoring a failed task's checkpoints hides no write that anybody relies on. The evidence is in
// memory, so the stack stalls if the agent restarts meanwhile.

// observed is a task whose contacts are counted.
type observed struct {
	task   state.Task
	drafts []*draft // of the volumes that only it uses

	objection atomic.Pointer[string]
	final     atomic.Pointer[network.Contact] // set once it has stopped
}

// database is a member of a new task's unit.
type database struct{ observed }

// watch follows a new task from its checkpoint until its deployment has ended.
type watch struct {
	observed
	since time.Time
	// others are the paths without a checkpoint of their own to which it can write. They must stay unchanged.
	others []string
	unit   []*database
	host   *hostWatch
	// databases has the keys of those that are all the data of the task. Their addresses count as members, even if they
	// are not in the unit.
	databases []string
	addresses []netip.Addr

	// countsDatabases is set if a reply from the port of another database keeps the old version from returning.
	countsDatabases bool
	hasUsedDatabase atomic.Bool

	withholding sync.Mutex
	withheld    string // describes the rules in force
	renewAt     time.Time
}

// clockTick covers the coarse clock from which the kernel takes the times of files.
const clockTick = 10 * time.Millisecond

const (
	objectionContact = "it has exchanged data with a client or server"
	objectionSocket  = "a client may have reached it through a Unix socket"
)

func (o *observed) object(why string) { o.objection.CompareAndSwap(nil, &why) }

// observedAs returns what follows a task: as a new one, as a database, or both.
func (k *keeper) observedAs(task string) (all []*observed) {
	if w := k.watchOf(task); w != nil {
		all = append(all, &w.observed)
	}
	if db, isWatched := k.databases.Load(task); isWatched {
		all = append(all, &db.(*database).observed)
	}
	return all
}

func (k *keeper) watchOf(task string) *watch {
	stored, _ := k.watches.Load(task)
	w, _ := stored.(*watch)
	return w
}

// watchDatabases begins to count the contacts of the databases that may form a unit with a new task.
func (k *keeper) watchDatabases(task string, targets []checkpoint.Target, drafts []*draft) (unit []*database) {
	v, nets := k.View(), k.Worker.TaskNetwork()
	e, _ := v.Tasks.Get(task)
	hasFiles := slices.ContainsFunc(drafts, func(d *draft) bool { return !d.IsIndirect })
	if nets == nil || !hasFiles && len(databasesToWatch(v, e.Value)) == 0 {
		return nil
	}
	for _, member := range workflow.UnitOf(v, e.Value, targets) {
		db := &database{observed{task: member}}
		isOwn := func(t checkpoint.Target) bool { return t.Service == member.Service }
		db.drafts = slices.DeleteFunc(slices.Clone(drafts), func(d *draft) bool { return !isOwn(d.Target) })
		isWhole := len(db.drafts) == len(slices.DeleteFunc(slices.Clone(targets), func(t checkpoint.Target) bool { return !isOwn(t) }))
		if !isWhole || k.watchOf(member.ID) != nil { // an earlier task has taken its checkpoint, or it is new itself
			continue
		}
		if earlier, isWatched := k.databases.Swap(member.ID, db); isWatched {
			earlier.(*database).object("another update has used it")
		}
		if k.Worker.IsAccessed(member.ID) {
			k.NoteAccess(member.ID)
		}
		if nets.WatchUnit(member.ID, workflow.AddressesOf(v, false, e.Value), true) == nil {
			unit = append(unit, db)
		}
	}
	return unit
}

// databasesToWatch returns those of a task without files that is the first to bring them a new image.
func databasesToWatch(v *state.View, t state.Task) []string {
	svc, _ := v.Services.Get(t.Key())
	if svc.Value.Migrated || svc.Value.Stable == "" || t.Spec == svc.Value.Stable {
		return nil
	}
	return migration.SoleDatabases(v, &t)
}

// beginWatch marks the drafts that only a task and its unit use as exclusive, if all its other effects can be observed.
func (k *keeper) beginWatch(task string, drafts, stopped []*draft, unit []*database, host *hostWatch) {
	v, nets := k.View(), k.Worker.TaskNetwork()
	e, _ := v.Tasks.Get(task)
	spec := e.Value.UpdatedPart(v.ServiceSpec(e.Value.Spec))
	w := &watch{observed: observed{task: e.Value}, since: time.Now().Add(-clockTick), host: host}
	w.databases = databasesToWatch(v, e.Value)
	hasSharedStorage := checkpoint.SharedStorageOf(v, e.Value.Stack, spec) != ""
	isSorted := w.sort(drafts, stopped)
	gaps := slices.DeleteFunc(slices.Clone(drafts), func(d *draft) bool { return d.IsIndirect || !d.IsGap() || v.Format < state.LargeDataFormat })
	hasOtherFiles := len(w.others) > 0 && len(unit)+len(gaps) > 0 && v.Format >= state.LargeDataFormat
	isRestorable := isSorted && (len(w.drafts) > 0 || hasOtherFiles) && !hasSharedStorage
	w.countsDatabases = mayUseOutsideDatabase(v, e.Value)
	isObservable := nets != nil && spec.NetworkMode != "host" && e.Value.Node == k.ID && !spec.Job()
	isUndoable := isRestorable || len(w.databases) > 0
	if !isObservable || !isUndoable && !w.countsDatabases {
		return
	}
	if !isUndoable {
		w.drafts, unit = nil, nil
	}
	members := coverage.TasksOf(v, w.databases)
	for _, db := range unit {
		isPartial := func(d *draft) bool { return d.Skipped != "" || d.hadSocket || len(d.LeftOut) > 0 }
		if !slices.ContainsFunc(db.drafts, isPartial) && !hasSharedStorage {
			w.unit = append(w.unit, db)
			members = append(members, db.task)
		}
	}
	w.addresses = workflow.AddressesOf(v, true, members...)
	count := func() error { return nets.WatchUnit(task, w.addresses, false) }
	if len(e.Value.Renewing) > 0 {
		count = func() error { return nets.WatchJoined(task, w.addresses) }
	}
	if err := count(); err != nil {
		k.Logger.Warn("cannot watch for clients; a failure will not be undone automatically", "task", task, "err", err)
		return
	}
	if earlier, existed := k.watches.Swap(task, w); existed {
		earlier.(*watch).host.end()
	}
	k.withhold(v, w)
	for _, d := range w.parts(true) {
		d.IsExclusive = true
	}
	for i := 0; i < len(gaps) && isRestorable && len(w.drafts) == 0; i++ {
		gaps[i].IsExclusive = true
	}
}

// mayUseOutsideDatabase reports whether a task is an update to another image, and declares no side-by-side versions.
func mayUseOutsideDatabase(v *state.View, t state.Task) bool {
	svc, _ := v.Services.Get(t.Key())
	isUpdate := svc.Value.Stable != "" && t.Spec != svc.Value.Stable && svc.Value.Step != state.StepDone
	return isUpdate && migration.MayBringNewImage(v, t, svc.Value.Stable) && migration.OwnsItsDatabases(v, t.Stack, v.ServiceSpec(t.Spec))
}

// Observe implements [taskrun.DataKeeper].
func (k *keeper) Observe(task string) (copyTime time.Duration, hasUsedDatabase, isWatching bool) {
	if clock, isKnown := k.clocks.Load(task); isKnown {
		copyTime = clock.(*copyClock).total()
	}
	w := k.watchOf(task)
	if w == nil || !w.countsDatabases {
		return copyTime, false, false
	}
	if !w.hasUsedDatabase.Load() && k.contactOf(&w.observed, false).Databases {
		w.hasUsedDatabase.Store(true)
	}
	hasUsedDatabase = w.hasUsedDatabase.Load()
	svc, _ := k.View().Services.Get(w.task.Key())
	isUnderWay := svc.Value.Step != state.StepDone && svc.Value.Step != state.StepPaused
	return copyTime, hasUsedDatabase, !hasUsedDatabase && isUnderWay
}

// sort divides the task's own drafts into those that can be restored and the others. It reports whether it knows where
// all of them are.
func (w *watch) sort(drafts, stopped []*draft) bool {
	for _, d := range drafts {
		if d.hadSocket && !d.IsIndirect {
			w.object(objectionSocket)
		}
		switch {
		case d.IsIndirect: // a connection shows its use
		case d.Skipped != "" && volumes.IsCachePath(d.Part.HostPaths[d.Volume.Name]): // the outcome names it
		case d.place == nil:
			return false
		case d.Skipped != "" || d.IsShared || !slices.Contains(stopped, d):
			w.others = append(w.others, d.place.outside(d.place.path))
		default:
			w.drafts = append(w.drafts, d)
			for _, rel := range d.LeftOut {
				w.others = append(w.others, filepath.Join(d.place.outside(d.place.path), rel))
			}
		}
	}
	w.others = slices.DeleteFunc(slices.Clone(w.others), func(path string) bool { // one host path of the task inside another
		return slices.ContainsFunc(w.drafts, func(d *draft) bool { return d.Volume.Name == path })
	})
	return true
}

// parts returns the drafts that an undo restores.
func (w *watch) parts(withDatabases bool) []*draft {
	all := slices.Clone(w.drafts)
	for i := 0; withDatabases && i < len(w.unit); i++ {
		all = append(all, w.unit[i].drafts...)
	}
	return all
}

// noteStart objects to restoring the volumes on which another task starts.
func (k *keeper) noteStart(task state.Task) {
	spec := k.View().ServiceSpec(task.Spec)
	note := func(o *observed) {
		isMounted := func(d *draft) bool { return volumes.MountsVolume(task, spec, d.Volume) }
		if o.task.ID != task.ID && slices.ContainsFunc(o.drafts, isMounted) {
			o.object(task.ID + " has used the data since")
		}
	}
	for _, w := range k.watches.Range {
		note(&w.(*watch).observed)
	}
	for _, db := range k.databases.Range {
		note(&db.(*database).observed)
	}
}

// NoteAccess implements [taskrun.DataKeeper].
func (k *keeper) NoteAccess(task string) {
	for _, o := range k.observedAs(task) {
		o.object("an operator or a backup has worked in " + task)
	}
}

// AfterStop implements [taskrun.DataKeeper].
func (k *keeper) AfterStop(task string) {
	k.requests.Delete(task)
	k.clocks.Delete(task)
	for _, o := range k.observedAs(task) {
		o.final.CompareAndSwap(nil, new(k.contactOf(o, false)))
	}
}

// contactOf returns what a task has had so far. If it must have stopped and was not seen to, it may have had any.
func (k *keeper) contactOf(o *observed, mustHaveStopped bool) network.Contact {
	if final := o.final.Load(); final != nil {
		return *final
	}
	if keepsNamespace := len(o.task.Renewing) > 0; mustHaveStopped && !keepsNamespace {
		return network.Contact{Members: true, Others: true, Servers: true}
	}
	w := k.watchOf(o.task.ID)
	return k.Worker.TaskNetwork().ContactOf(o.task.ID, w == nil || &w.observed != o)
}

// dropWatches forgets the tasks whose deployments have ended.
func (k *keeper) dropWatches(v *state.View) {
	for task, stored := range k.watches.Range {
		w := stored.(*watch)
		svc, _ := v.Services.Get(w.task.Key())
		stack, _ := v.Stacks.Get(w.task.Stack)
		mayFail := stack.Value.Applied != nil && stack.Value.Outcome.Kind == "" && v.Tasks.Has(w.task.ID)
		if svc.Value.Step != state.StepDone || mayFail || state.UndoOf(v, w.task.Key(), &svc.Value).IsPending() {
			continue
		}
		k.withhold(v, w)
		k.watches.Delete(task)
		w.host.end()
		_ = k.Worker.TaskNetwork().EndWatch(w.task.ID) // the task may be gone
		for _, db := range w.unit {
			if k.databases.CompareAndDelete(db.task.ID, db) && k.watchOf(db.task.ID) == nil {
				_ = k.Worker.TaskNetwork().EndWatch(db.task.ID)
			}
		}
	}
}

// checkUndo returns why an automatic restore must not go on. It is called before the tasks stop, and again after.
func (j *job) checkUndo(ctx context.Context) error {
	if j.op.Undoes == "" || j.op.Phase != volumes.Preparing && j.op.Phase != volumes.Swapping {
		return nil
	}
	if j.interrupted && (exists(j.proofMarker()) || j.hasBegunSwap()) { // an earlier agent has made these checks
		return nil
	}
	undo, _ := state.Undos.Get(j.View(), j.op.Undoes)
	w := j.keeper.watchOf(undo.Value.Task)
	if w == nil {
		return errors.New(explainUnwatched(j.View(), undo.Value.Task))
	}
	parts := w.parts(undo.Value.WithDatabases)
	if len(parts) != len(j.op.Parts) && !j.op.IsOnlyProof() {
		w.object("a part of its checkpoint was deleted")
	}
	if slices.ContainsFunc(parts, func(d *draft) bool { return mayHaveSocket(ctx, d.place) }) {
		w.object(objectionSocket)
	}
	for _, d := range parts {
		if why := w.host.objectionTo(ctx, d); why != "" {
			w.object(why)
		}
		if e, _ := j.keeper.store.Get(d.ID, d.Volume); e.HasList && j.op.Phase == volumes.Preparing { // the restore checks again
			if _, _, err := j.scopeOf(ctx, d.place, e); err != nil {
				w.object(withoutFileName(err).Error())
			}
		}
	}
	for _, path := range w.others {
		if w.objection.Load() == nil && mayHaveChanged(ctx, path, w.since) {
			w.object("it may have written to " + path + ", which is shared or has no checkpoint")
		}
	}
	if why := w.objection.Load(); why != nil {
		return errors.New(*why)
	}
	return j.checkContact(ctx, w, undo.Value.WithDatabases)
}

// proofMarker returns the file that exists once the checks of an undo have passed with its tasks stopped.
func (j *job) proofMarker() string {
	return filepath.Join(j.cfg.DataRoot, volume.WorkDir, j.op.ID+"-proven")
}

// stageUndo prepares an automatic restore only after the stop. The evidence is complete by then, so the part that takes
// time can continue after a power cut.
func (j *job) stageUndo(ctx context.Context) (err error) {
	if j.op.Undoes == "" || j.interrupted && j.hasBegunSwap() {
		return nil
	}
	if err := os.MkdirAll(j.proofMarker(), 0o700); err != nil {
		return err
	}
	if err := durable.Sync(filepath.Dir(j.proofMarker())); err != nil {
		return err
	}
	for i, part := range j.ownParts() {
		if err := j.eachPlace(part, (*place).dropStaged); err != nil { // of an earlier agent
			return err
		}
		if j.snapshots[i], err = j.stageCopy(ctx, part); err != nil {
			_ = j.eachPlace(part, (*place).dropStaged) // a full disk must be freed now; Cleaning reports errors
			return err
		}
	}
	return nil
}

func explainUnwatched(v *state.View, task string) string {
	if t, _ := v.Tasks.Get(task); len(migration.SoleDatabases(v, &t.Value)) > 0 {
		return "its node cannot tell whether the new version has used its database"
	}
	return "the agent has restarted, and cannot tell whether a client has reached the new version"
}

// mayHideDatabase reports whether a call of a server outside the unit may have reached one of the task's databases.
func (w *watch) mayHideDatabase(v *state.View) bool {
	isUncounted := func(addr netip.Addr) bool { return !slices.Contains(w.addresses, addr) }
	return len(w.databases) == 0 || slices.ContainsFunc(coverage.TasksOf(v, w.databases), func(t state.Task) bool {
		spec := v.ServiceSpec(t.Spec)
		return len(spec.Ports) > 0 || spec.NetworkMode != "" || slices.ContainsFunc(workflow.AddressesOf(v, true, t), isUncounted)
	})
}

// checkCompanions returns an error unless the other tasks of the new image are known to have left a task's databases alone.
func (k *keeper) checkCompanions(w *watch) error {
	v := k.View()
	for _, key := range workflow.Companions(v, w.task, w.databases) {
		isClean := slices.ContainsFunc(coverage.TasksOf(v, []string{key}), func(t state.Task) bool {
			other := k.watchOf(t.ID)
			if other == nil {
				return false
			}
			contact := k.contactOf(&other.observed, false)
			return !contact.Members && !(contact.Servers && other.mayHideDatabase(v))
		})
		if !isClean {
			return errors.New(key + ", which has the same image, may have used its database")
		}
	}
	return nil
}

// checkContact returns an error unless nothing outside a task's unit has reached it, or it has changed no data.
func (j *job) checkContact(ctx context.Context, w *watch, withDatabases bool) error {
	hasStopped := j.op.Phase == volumes.Swapping
	searching, cancel := context.WithTimeout(ctx, finalTimeout)
	defer cancel()
	socket := findMountedSocket(searching, j.View(), j.cfg.DataRoot, w.task)
	isOutsideUnit := func(key string) bool {
		return !slices.ContainsFunc(w.unit, func(db *database) bool { return db.task.Key() == key })
	}
	switch contact := j.keeper.contactOf(&w.observed, hasStopped); {
	case contact.Members && slices.ContainsFunc(w.databases, isOutsideUnit):
		key := w.databases[slices.IndexFunc(w.databases, isOutsideUnit)]
		return errors.New("it has used its database " + key + ", which cannot go back with it")
	case contact.Databases && w.countsDatabases:
		return errors.New(migration.UsedOutsideDatabase)
	case contact.Others || socket != "":
		mayHaveCalled := contact.Servers && w.mayHideDatabase(j.View())
		mayHaveMigratedServer := (mayHaveCalled || socket != "") && !workflow.IsProxy(j.View(), w.task)
		if withDatabases || contact.Members || mayHaveMigratedServer || slices.ContainsFunc(w.drafts, hasChanged(ctx)) {
			return errors.New(cmp.Or(socket, objectionContact))
		}
	case contact.Members:
		for _, db := range w.unit {
			if why := db.objection.Load(); why != nil {
				return errors.New("it has used its database, and " + *why)
			}
			if slices.ContainsFunc(db.drafts, func(d *draft) bool { return d.isUnlogged }) {
				return errors.New("it has used its database " + db.task.Key() + ", whose unlogged tables a restore would empty")
			}
			if clients := migration.ForeignClients(j.View(), db.task.Key()); len(clients) > 0 { // since the checkpoint
				return errors.New("it has used its database " + db.task.Key() + ", which " + clients[0] + " uses too")
			}
			if j.keeper.contactOf(&db.observed, hasStopped && withDatabases).Others || !hasStopped && j.keeper.hasIdleClient(db, w) {
				return errors.New("it has used its database " + db.task.Key() + ", and so has another client")
			}
		}
		if !withDatabases {
			return errors.New(workflow.RefusalNeedsDatabases)
		}
	}
	return j.keeper.checkCompanions(w)
}

// hasIdleClient reports whether a task outside the unit is connected to a database. A stop would cut it off, and the
// database's farewell would then count as contact.
func (k *keeper) hasIdleClient(db *database, w *watch) bool {
	own := workflow.AddressesOf(k.View(), false, w.task, db.task)
	peers, _ := k.Worker.TaskNetwork().IdleClients(db.task.ID, 0) // the counts decide in any case
	for peer := range peers {
		if addr := peer.Addr().Unmap(); !addr.IsLoopback() && !slices.Contains(own, addr) {
			return true
		}
	}
	return false
}

// hasChanged returns a function that reports whether data may differ from its checkpoint, apart from the times of
// directories.
func hasChanged(ctx context.Context) func(*draft) bool {
	isDir := func(tree, name string) bool {
		info, err := os.Lstat(filepath.Join(tree, name))
		return err == nil && info.IsDir()
	}
	return func(d *draft) bool {
		return d.HasList && hasChangedListed(ctx, d) || withPlaces([]*place{d.place}, func() error {
			patch := treepatch.Patch{Source: d.data, Live: d.place.path, Skip: d.place.skips}
			if d.HasList {
				patch.Scope = &treepatch.Scope{Roots: d.selection.Copied}
			}
			diff, err := patch.Compare(ctx, treepatch.Diff{})
			if slices.ContainsFunc(diff.Paths, func(name string) bool { return !isDir(patch.Source, name) || !isDir(patch.Live, name) }) {
				return fs.ErrExist
			}
			return err
		}) != nil
	}
}

// mayHaveChanged reports whether a tree has changed after a time, has a socket, or cannot be read completely.
func mayHaveChanged(ctx context.Context, tree string, since time.Time) bool {
	return filepath.WalkDir(tree, func(path string, entry fs.DirEntry, err error) error {
		var st unix.Stat_t
		switch err = cmp.Or(err, ctx.Err(), unix.Lstat(path, &st)); {
		case err != nil:
			return err
		case entry.IsDir() && entry.Name() == volume.WorkDir:
			return fs.SkipDir
		case entry.Type() == fs.ModeSocket || time.Unix(st.Ctim.Unix()).After(since):
			return fs.ErrExist
		}
		return nil
	}) != nil
}

// mayHaveSocket reports whether a place has a Unix socket, or cannot be searched in time.
func mayHaveSocket(ctx context.Context, p *place) bool {
	tree := p.outside(p.path)
	return filepath.WalkDir(tree, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil: // a running program has removed it
		case entry.IsDir() && p.skips(strings.TrimPrefix(path, tree+"/")):
			return fs.SkipDir
		case entry.Type() == fs.ModeSocket:
			return fs.ErrExist
		}
		return ctx.Err()
	}) != nil
}
