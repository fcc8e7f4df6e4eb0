package worker

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/cluster/network/reach"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/worker/taskrun"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/migration"
)

// Worker runs the tasks of one node.
type Worker struct {
	cfg    Config
	log    *slog.Logger
	events chan func() // run in order by the loop
	notes  chan func() // likewise, but only before its next event
	host   taskrun.Host
	// observingSince is when the oldest unanswered observation of the containers started, or nil if the last one
	// succeeded.
	observingSince atomic.Pointer[time.Time]
	// observedSpecs has the spec that each task's containers were created with, at the last observation.
	observedSpecs atomic.Pointer[map[string]string]
	lentContent   sync.Map // the digests that ContentPath was called for
	health        selfCheck
	pauses        pauses

	links           linkEvents
	runningWatchers sync.Map // each key is a *func()
	own             ownView
	readers         backupReaders

	accesses    sync.Map // each key points to the ID of a task
	newSessions chan *taskrun.ActiveSession

	// The loop owns the remaining fields.
	containers     []converge.Container
	containersByID map[string]runtime.Container // as last observed
	memory         map[string]*taskMemory       // by task
	lastReports    map[string]state.Report      // by task, from the last pass
	memoryKills    map[string]*memoryKills      // by container ID
	refusedForks   map[string]refusedForks      // by container ID
	pendingEvents  []state.Event                // not yet proposed to the log
	dirty          bool                         // any container may have changed
	touched        map[string]bool              // IDs of containers that may have changed
	isBehind       bool                         // the view of this pass may be from before the replica caught up
	reporting      bool
	afterPass      []chan struct{} // closed at the end of the next pass
	networks       map[string]network.Network
	networkErrors  map[string]error // why a network could not be created; a new map in each pass
	volumes        volumeState
	reach          *reach.Manager
	frontends      frontendIndex
	edits          editState
	gates          converge.Gates
	logSizes       map[string]int64           // of removed tasks, by ID
	localStops     map[string]state.LocalStop // by service key

	// networkObstacles has the outdated networks that are in the way of each one in networkErrors.
	networkObstacles map[string][]string
}

// New returns a worker. It changes nothing until Run is called.
func New(cfg Config) *Worker {
	if cfg.Relist == 0 {
		cfg.Relist = 30 * time.Second
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	log := cfg.Logger.With("node", cfg.Node)
	w := &Worker{
		newSessions: make(chan *taskrun.ActiveSession),
		reach: reach.New(reach.Config{
			Node: cfg.Node, Cluster: cfg.Cluster, Domain: cfg.Domain, Network: cfg.Network, Hostname: taskrun.HostnameOf,
			Relist: cfg.Relist, Logger: log,
		}),
		cfg: cfg, log: log, events: make(chan func(), 256), notes: make(chan func(), 16),
		containersByID: map[string]runtime.Container{}, memory: map[string]*taskMemory{},
		lastReports: map[string]state.Report{}, networks: map[string]network.Network{}, dirty: true,
		touched: map[string]bool{}, memoryKills: map[string]*memoryKills{},
		volumes: volumeState{removing: map[string]bool{}, retryAt: map[string]time.Time{}},
	}
	w.host.Configure(w.hostConfig())
	return w
}

func (w *Worker) hostConfig() taskrun.Config {
	c := &w.cfg
	return taskrun.Config{
		Node: c.Node, Address: c.Address, Cluster: c.Cluster,
		Runtime: c.Runtime, Images: c.Images, Peers: c.Peers, Inspector: c.Inspector,
		Network: c.Network, Content: c.Content, Log: c.Log, Leases: c.Leases,
		OpenSecret: c.OpenSecret, Behind: c.Behind, CheckMount: c.CheckMount, OwnView: w.OwnView,
		DataRoot: c.DataRoot, RunDir: c.RunDir, LogDir: c.LogDir, CgroupParent: c.CgroupParent,
		PluginDir: c.PluginDir, Domain: c.Domain, Logger: w.log,
	}
}

// post queues a function for the loop. It gives up when ctx is done.
func (w *Worker) post(ctx context.Context, f func()) {
	select {
	case w.events <- f:
	case <-ctx.Done():
	}
}

// note is like [Worker.post] for the result of a periodic check that has found nothing new. It causes no pass.
func (w *Worker) note(ctx context.Context, f func()) {
	select {
	case w.notes <- f:
	default:
		w.post(ctx, f)
	}
}

// Run runs the loop until ctx is done. Containers keep running afterward.
func (w *Worker) Run(ctx context.Context) error {
	if err := w.host.PrepareDirs(); err != nil {
		return err
	}
	w.loadStops()
	neighbors, err := w.cfg.Network.Prepare(ctx)
	if err != nil {
		return fmt.Errorf("prepare the node's network: %w", err)
	}
	w.health.prepareErr = neighbors.Blocked
	for _, p := range neighbors.Problems {
		w.log.Warn("another firewall may block task traffic", "problem", p)
	}
	if err := w.adoptNetworks(ctx); err != nil {
		return err
	}
	group := &sync.WaitGroup{}
	defer group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group.Go(func() { w.watchRuntime(ctx) })
	firewall := periodic.NewSignal()
	group.Go(func() { w.watchFirewall(ctx, firewall) })
	group.Go(func() { w.reach.WatchPeers(ctx, w.cfg.Log, w.post) })
	group.Go(func() { w.runSessionLoop(ctx) })
	group.Go(func() { w.watchLinks(ctx) })
	group.Go(func() {
		w.repeat(ctx, "drift-check", w.cfg.Relist, func(v *state.View) { w.checkDrift(ctx, group, v) })
	})
	group.Go(func() {
		w.repeat(ctx, "task-cleanup", 2*w.cfg.Relist, func(v *state.View) { w.cleanUp(ctx, group, v) })
	})
	wake := time.NewTimer(0)
	defer wake.Stop()
	var repair <-chan time.Time // set while the network cannot be configured
	for {
		view := w.readView()
		leased := w.leaseChanges()
		next := w.step(ctx, group, view)
		w.endPass()
		if w.isBehind && w.cfg.Log.Settled() { // it caught up during the pass
			next = time.Now()
		}
		if next.IsZero() {
			wake.Stop()
		} else {
			wake.Reset(max(time.Until(next), time.Millisecond))
		}
		if w.health.prepareErr == "" {
			repair = nil
		} else if repair == nil {
			repair = time.After(repairInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-w.cfg.Log.Changed(view.Index):
		case <-leased:
		case <-wake.C:
		case <-firewall:
			w.checkNetwork(ctx)
		case <-repair:
			repair = nil
			w.checkNetwork(ctx)
		case f := <-w.events:
			for len(w.notes) > 0 {
				(<-w.notes)()
			}
			f()
		}
		w.runPendingEvents()
	}
}

// readView returns the view for a pass. Settled is read first: it says nothing about an earlier view, and a pass that
// trusts such a view removes the tasks that it lacks.
func (w *Worker) readView() *state.View {
	w.isBehind = !w.cfg.Log.Settled()
	return w.cfg.Log.View()
}

// runPendingEvents runs the queued events, so that one pass serves all of them.
func (w *Worker) runPendingEvents() {
	for {
		select {
		case f := <-w.events:
			f()
		default:
			return
		}
	}
}

// step runs one pass: observe, decide, update the network, act and report. It returns when the next pass is due.
func (w *Worker) step(ctx context.Context, group *sync.WaitGroup, view *state.View) time.Time {
	now := time.Now()
	isFirstTry := w.observingSince.CompareAndSwap(nil, &now)
	if err := w.observe(ctx); err != nil {
		w.dirty = true
		if ctx.Err() == nil && isFirstTry {
			w.log.Error("failed to list containers", "err", err)
		}
		return now.Add(time.Second) // deciding needs the complete list
	}
	w.observingSince.Store(nil)
	assigned := w.assignments(view)
	for i := range assigned {
		a := &assigned[i]
		last, hasReported := w.lastReports[a.ID]
		isBusy := w.memory[a.ID] != nil && w.memory[a.ID].Busy
		mayBeAhead := last.Attempt > a.Last.Attempt || len(a.Renewals) > 0 || isBusy
		if hasReported && mayBeAhead {
			// The log may not have this report yet, and nothing newer is observed during an action.
			a.Last = last
		}
		if w.host.HasImageGate() && len(a.Last.Images) == 0 {
			a.Images = nil // a pinned image is pulled and checked too, before the task that it replaces stops
		}
		a.MayMigrate = func() bool { return migration.MayMigrate(view, a.Task) }
	}
	retryStart := w.startSuccessors(view, assigned, now)
	routed := w.routingView(view)
	gatesOpen := w.gates.Set(routed, assigned, func(t state.Task) state.Report { return w.currentReport(routed, t) }, now)
	w.applyStops(view, assigned)
	byID := map[string]*converge.Assignment{}
	for i := range assigned {
		byID[assigned[i].ID] = &assigned[i]
	}
	w.markNodeLookups(byID)
	w.recordExits(byID)
	w.forgetRenewalTrouble(assigned)
	w.adoptImages(ctx, byID)
	w.gateOnData(view, assigned)
	w.writeStopPlans(view, byID)
	w.applyLeases(assigned, now)
	w.ensureNetworks(ctx, view, assigned)
	w.reconcileChecks(ctx, group, assigned)
	w.maintain(ctx, group, view, assigned)
	checkTurns := w.scheduleRestarts(view, assigned, now)
	in := converge.Input{
		Node: w.cfg.Node, Assigned: assigned, Containers: w.containers,
		Memory: map[string]converge.Memory{}, Settled: !w.isBehind, Now: now,
	}
	for id, m := range w.memory {
		m.Ended = w.lastReports[id].Ended
		m.Outage = w.lastReports[id].Outage
		in.Memory[id] = m.Memory
	}
	out := converge.Next(in)
	out.Wake = earliest(out.Wake, earliest(gatesOpen, retryStart))
	out.Wake = earliest(out.Wake, checkTurns)
	w.reportEdits(assigned, out.Reports)
	for i := range assigned {
		a := &assigned[i]
		old, ok := w.lastReports[a.ID]
		if !ok {
			old = a.Last
		}
		w.pendingEvents = append(w.pendingEvents, w.logExits(converge.Events(a.Task, old, out.Reports[a.ID]))...)
	}
	w.pendingEvents = w.pendingEvents[max(0, len(w.pendingEvents)-state.KeepEvents):]
	w.lastReports = out.Reports
	w.reportKeptTraffic(view, assigned)
	w.reportFailedReloads()
	w.reportProcesses(now)
	w.reportImageVolumes(view, assigned)
	w.reportCredentials(assigned)
	w.reportDockerFacts(view, assigned)
	w.reportSockets(ctx, group, view, assigned)
	out.Wake = earliest(out.Wake, w.reportMemoryKills(ctx, group, view, assigned, now))
	out.Wake = earliest(out.Wake, w.reportDataUse(assigned, now))
	out.Wake = earliest(out.Wake, w.trustOwnReports(view, now))
	out.Wake = earliest(out.Wake, w.makeReachable(ctx, w.routingView(view), assigned))
	w.publishNetworkHealth()
	w.forgetUnassigned(byID)
	for _, a := range w.withoutEarlyCreations(out.Actions, byID) {
		w.startAction(ctx, group, view, byID[a.Task], a)
	}
	w.reportAppliedSpecs(view, assigned)
	wake := earliest(out.Wake, w.trackPreparations(byID, now))
	w.proposeReports(ctx, group, view, w.lastReports)
	wake = earliest(wake, w.leaderlessAt(view, assigned, now))
	return earliest(wake, w.removeVolumes(ctx, group, view, now))
}
