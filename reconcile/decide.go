package reconcile

import (
	"cmp"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxMoves bounds the new tasks of one service in one plan, and the changes of those that there are, so that a plan's item stays a small log entry. The rest comes with the
// next plan.
const maxMoves = 100

// Reasons that Decide gives.
const (
	ReasonNoPlace    = "task.unplaced"
	ReasonNoAddress  = "network.full"
	ReasonDependency = rollout.ReasonDependency
	ReasonRolledBack = "rollout.rolledback"
	ReasonDone       = "rollout.done"
)

// Decide says what has to change now so that what runs becomes what was accepted, and when to ask again. Deciding after all of it was done gives an empty plan.
func Decide(v *state.View, now Now) Plan { return NewIndex(v).Decide(now) }

// Decide is the function Decide for the view that the index is of.
func (ix *Index) Decide(now Now) Plan {
	d := ix.decision(now)
	d.stacks(ix.v.Stacks.All())
	return d.done()
}

// DecideStacks is Decide for some stacks only: those that something changed for. Together with the rest, of which nothing changed, it gives what Decide gives.
func DecideStacks(v *state.View, names []string, now Now) Plan {
	return NewIndex(v).DecideStacks(names, now)
}

// DecideStacks is the function DecideStacks for the view that the index is of.
func (ix *Index) DecideStacks(names []string, now Now) Plan {
	d := ix.decision(now)
	d.stacks(func(yield func(string, state.Entry[state.Stack]) bool) {
		for _, name := range names {
			if e, ok := ix.v.Stacks.Get(name); ok && !yield(name, e) {
				return
			}
		}
	})
	return d.done()
}

// done is the plan. The index is as it was before.
func (d *decision) done() Plan {
	if d.placed != nil {
		d.placed.Undo()
	}
	for _, h := range d.used {
		h.by = -h.by
		d.ix.addrs.use(h)
	}
	d.plan.Items = append(d.changedNetworks(), d.plan.Items...)
	return d.plan
}

// decision is one run of Decide. What it hands out (addresses, ports, subnets) counts at once for what comes after.
type decision struct {
	v    *state.View
	now  Now
	plan Plan

	ix     *Index                    // what the view comes to, and what this plan does to that
	used   []holding                 // the addresses that this plan hands out or takes back: they are in the index meanwhile
	placed *schedule.Board           // the index's, once something was asked of it
	taken  map[string][]part         // subnets of the nodes that this plan changes them of
	nets   map[string]*state.Network // networks that this plan changes; nil = removes
	// volumed are the volumes that this plan changes; stored are those of them that it records, and storing the nodes of these.
	volumed map[string]bool
	stored  map[string]*state.Volume
	storing map[string]tally
	retired int             // the highest generation of tasks whose service is gone when this plan is in
	ports   map[uint16]bool // host ports that this plan chooses

	ranks     map[string]map[string]int // of the services of each stack, once somebody wanted to know
	rivals    []rival                   // tasks that may have to make room; listed when first asked for
	preempted map[string]bool           // services that this plan takes tasks from
	seated    bool                      // this plan makes a task
	room      []rollout.Task            // for one of each slot of the service that is decided: the next one's take their place
	vips      vipAllocator
	unlisted  []unlistedWriter  // built on first use
	digests   map[string]string // image pins that this plan changes, by key
	dry       *dryRun           // nil = it is meant
}

func newDecision(v *state.View, now Now) *decision { return NewIndex(v).decision(now) }

func (ix *Index) decision(now Now) *decision {
	retired, _ := ix.v.Retired.Get(state.RetiredKey)
	return &decision{v: ix.v, ix: ix, now: now, retired: retired.Value.Gen, taken: map[string][]part{},
		nets: map[string]*state.Network{}, volumed: map[string]bool{}, stored: map[string]*state.Volume{}, storing: map[string]tally{}, ports: map[uint16]bool{}}
}

// index is what the view comes to.
func (d *decision) index() *Index {
	if d.ix == nil { // of who only asks something of nodes or specs
		d.ix = NewIndex(d.v)
	}
	return d.ix
}

// stacks decides stacks by name. Where services have priorities, those of a higher one come first, whatever their stacks: they find the room.
func (d *decision) stacks(all iter.Seq2[string, state.Entry[state.Stack]]) {
	var runs []*stackRun
	ranks := []int{0}
	for name, e := range all {
		s := &stackRun{decision: d, name: name, entry: e, next: e.Value}
		s.begin()
		runs = append(runs, s)
		for _, name := range state.Keys(s.rank) {
			r := s.rank[name]
			if at, there := slices.BinarySearch(ranks, r); !there {
				ranks = slices.Insert(ranks, at, r)
			}
		}
	}
	for _, rank := range slices.Backward(ranks) {
		for _, s := range runs {
			s.decide(rank)
		}
	}
}

// stackRun decides one stack.
type stackRun struct {
	*decision
	name    string
	entry   state.Entry[state.Stack]
	next    state.Stack
	release state.Release
	names   []string       // of its services, sorted
	order   []string       // its services: dependencies come before what depends on them
	rank    map[string]int // of those that have another than 0
	lowest  int            // of these ranks
	gone    bool
	moved   state.Item // what goes into the log with the release that the stack follows from now on
	// services as they will be when this plan is in; those that were decided. See will.
	services map[string]*state.Service
	// Tasks of services that the release does not name, once somebody wanted to know, and those that this plan has make room. See outgoing.
	leavers   []rival
	succeeded map[string]bool

	// Of the service that is decided:
	key       string            // its own
	declares  *manifest.Stack   // what its target's revision declares beside services, as volumes; nil = as the release does
	terms     *schedule.Terms   // what it asks of nodes, once somebody wanted to know
	pins      map[int]string    // the node of each slot, where it has one for each node
	displaced map[string]string // its tasks that may not stay on their nodes, with the reason
	nowhere   map[int]bool      // slots that this plan found no place for
	outranked bool              // there is nobody that it may preempt
	// A task of it could have its new ports in place, if another service did not have them on that node.
	unpublished bool
	exclusion   rollout.Exclusion
	away        absences
	earlier     []rollout.Task // tasks of earlier runs of a job, which are kept
	run         state.Task     // what its new tasks have of a run: the tick, or the request
}

// begin finds out in which order the services of the stack are decided.
func (s *stackRun) begin() {
	if s.next.Removing || s.gate() || s.next.Applied == nil {
		return
	}
	rel := s.index().applied(s.next)
	if rel == nil {
		return // its entry is not here yet: the next index brings it
	}
	s.release = *rel
	s.names = rel.Names()
	s.services = map[string]*state.Service{}
	s.order, s.rank = s.ordered(rel, s.names)
	if s.dry != nil {
		slices.SortStableFunc(s.order, func(a, b string) int {
			return slices.Index(s.dry.late, state.ServiceKey(s.name, a)) - slices.Index(s.dry.late, state.ServiceKey(s.name, b))
		})
	}
	if len(s.rank) > 0 {
		s.lowest = manifest.MaxPriority
		for _, name := range s.order {
			s.lowest = min(s.lowest, s.rank[name])
		}
	}
}

// decide brings each service of that rank nearer to the applied release. After the last of them, what the release does not name is pruned, and the outcome judged.
func (s *stackRun) decide(rank int) {
	for _, name := range s.order {
		if s.rank[name] == rank {
			s.service(name)
			s.declares = nil
		}
	}
	switch {
	case rank != s.lowest:
		return
	case s.entry.Value.Removing:
		s.remove()
	case s.services != nil && !s.returns():
		s.prune()
		s.outcome()
	}
	if !s.gone && !reflect.DeepEqual(&s.next, &s.entry.Value) { // pointers: it would copy both
		s.plan.Items = append(s.plan.Items, append(s.moved, state.PutRef(s.name, s.entry.Version, &s.next)))
	}
}

func (d *decision) spec(hash string) (*manifest.Service, bool) {
	s := d.index().spec(hash)
	return s, s != nil
}

// service decides one service of the release.
func (s *stackRun) service(name string) {
	key := state.ServiceKey(s.name, name)
	s.key = key
	e := s.v.Services.Ref(key)
	known := e != nil
	if !known {
		e = &state.Entry[state.Service]{}
	}
	svc := e.Value
	want := s.release.Services[name]
	if s.preempted[key] && s.dry == nil { // its tasks are changed by this plan already: the next one decides it
		if svc.Target != want && svc.Bad != want {
			svc.Step = state.StepUpdating // which nobody may take for the new spec's success
		}
		s.services[name] = &svc
		return
	}
	var item state.Item
	held := s.denied().ID != "" || s.turnOf(name) != turnNow
	left := svc.Removing || known && gaveWay(&svc)
	if svc.Along && s.badFor(want) == "" {
		rollout.Retry(&svc)
		s.next.Back = nil // if something fails again, it is for another reason
	}
	switch {
	case (!known || left) && held:
		return
	case held && svc.Target != want: // not begun: what runs is healed
	case !known:
		svc = state.Service{Target: want, Revision: s.next.Applied.Revision, Step: state.StepUpdating, Started: s.now.Log, Gen: s.retired}
	case left:
		svc = state.Service{Target: want, Revision: s.next.Applied.Revision, Step: state.StepUpdating, Started: s.now.Log, Restart: svc.Restart, Gen: svc.Gen, Ticks: resting(svc.Ticks)}
	case svc.Target != want && svc.Bad != want:
		if was, next := s.index().spec(svc.Target), s.index().spec(want); was != nil && next != nil {
			svc.Scale = scaleFrom(svc, was, next)
		}
		last, did := cmp.Or(svc.Instead, svc.Target), s.didBefore(name, svc, want)
		svc.Target, svc.Revision = want, s.next.Applied.Revision
		rollout.Retry(&svc)
		svc.Step, svc.Started, svc.Failed = state.StepUpdating, s.now.Log, nil
		svc.Stage, svc.StageAt, svc.Metrics, svc.Asked, svc.Halted = 0, time.Time{}, nil, nil, nil
		if next := s.index().spec(want); next != nil && next.Job() && next.Schedule == nil && !did { // it is tried again, unless its tasks did their work, or still do
			if _, failed := s.lastRun(key, last); failed {
				svc.Restart++
			}
		}
		svc.Instead = ""
		if did && last != want {
			svc.Step, svc.Instead, svc.Stable, svc.StableRevision = state.StepDone, last, want, svc.Revision
		}
	case svc.Bad != "" && svc.Bad != want: // Git itself went back to what runs: what was bad may be tried again
		rollout.Retry(&svc)
		svc.Revision = s.next.Applied.Revision
		if svc.Step != state.StepDone {
			svc.Step, svc.Started, svc.Failed = state.StepUpdating, s.now.Log, nil
		}
	}
	target, ok := s.spec(svc.Target)
	if !ok {
		return
	}
	if known && svc.Target != e.Value.Target {
		item = s.inheritDigests(&e.Value, svc.Target)
	}
	s.exclusion = rollout.ExcludeNone
	s.declares = s.stackOf(name, svc.Target)
	svc.Ports = s.hostPorts(svc.Ports, target)
	s.vips.assign(s.v, key, &svc, target)
	s.terms, s.pins, s.nowhere, s.outranked, s.run = nil, nil, nil, false, state.Task{}
	if target.Schedule != nil {
		s.scheduled(name, *e, svc, target, item)
		return
	}
	svc.Ticks = resting(svc.Ticks)
	if target.Autoscale == nil && svc.Step == state.StepDone && svc.Bad == "" {
		svc.Scale = nil
	}
	if target.Job() {
		s.settleJob(&svc)
	}
	s.follow(name, &svc, target)
	slots, adopt := s.slots(key, svc, target)
	if svc.Step == state.StepDone && passedOver(slots) {
		svc.Step, svc.Started, svc.Failed = state.StepUpdating, s.now.Log, nil
	}
	item = append(item, s.clear(name)...)
	var fields []manifest.Change
	becomesJob := false
	for i, t := range adopt { // what changed needs no new task: the node sets it on the one that runs
		if s.full(item) {
			break
		}
		if i == 0 || t.Spec != adopt[i-1].Spec {
			was, _ := s.spec(t.Spec)
			_, fields = manifest.Compare(was, target)
			becomesJob = !was.Job() && target.Job()
		}
		if becomesJob && !over(t.Report) { // its deadline counts from now
			t.Task.Made = s.now.Log
		}
		s.adopt(t.Task, target)
		t.Task.Spec, t.Task.Revision = svc.Target, svc.Revision
		item = append(item, state.Put(t.ID, t.Version, t.Task))
		s.step(Step{Action: ActUpdate, Cause: CauseRevision, Service: name, Task: t.ID, Node: t.Node, Revision: svc.Revision, Fields: fields, Reason: inPlace})
	}
	migrated := !target.Job() && mayHaveMigrated(s.v, key, &svc)
	svc.Migrated = migrated && s.v.Format >= formatDataSafety
	s.exclusion = exclusionOf(s.index(), s.declares, target, slots).scope
	if s.goesAlong(name, e.Version, svc, item) {
		return
	}
	if s.dry == nil {
		s.behind(&svc, target, slots)
	}
	in := rollout.Input{Target: *target, Service: svc, Slots: slots, Hold: s.hold(&svc, target), Away: s.away.why,
		Unplaced: unplaced(&svc) && s.dry == nil, CanRollBack: s.canRollBack(svc) && !target.Job(), Now: s.now.Log}
	in.Target.Replicas = svc.Replicas(target)
	in.Exclusion, in.Migrated = s.exclusion, migrated
	in.SkipOverlappingSteps()
	if s.dry != nil { // all at once
		in.Target.Update.Parallelism, in.Target.Rollback.Parallelism, in.Hold = 0, 0, s.denied()
		in.Target.Canary, in.Target.BlueGreen, in.Dry = nil, nil, true
	} else if in.CanRollBack {
		rollout.Hold(in.Service, target, slots)
		if stable, ok := s.spec(svc.Stable); ok && (target.BlueGreen != nil || target.Autoscale != nil) {
			in.InPlace = manifest.EffectOf(stable, target) != manifest.Replace
		}
	}
	out := rollout.Next(in)
	svc = out.Service
	svc.Watches = target.Placement.Rebalance || s.unpublished
	s.plan.wake(s.name, out.Wake)
	if out.Rollback {
		s.rollback(name, &svc)
	} else if len(adopt) == 0 || s.dry != nil { // a task is changed once a plan: its version is that of the log
		item = append(item, s.settle(name)...)
		item = append(item, s.moves(name, &svc, target, slots, out.Moves)...)
		item = append(item, s.evacuate(name, &svc, target, slots, out.Moves)...)
		if len(item) == 0 {
			item = append(item, s.rebalance(name, &svc, target, slots)...)
		}
		if svc.Step == state.StepDone && noPlace(svc.Reason) && len(s.nowhere) == 0 {
			svc.Reason = s.whyBack(name, svc)
		}
		if target.Job() && s.dry == nil {
			item = append(item, s.endJobs(name, &svc, target, slots, item)...)
			item = append(item, s.forgetRuns()...)
		}
		if out.Ended && s.dry == nil {
			s.takesBack(name, &svc, target)
		}
		if len(svc.Failed) <= len(in.Service.Failed) { // else it failed just now: the next decision judges that, and tells why
			s.tellAway(name, &svc)
		}
		out.Ended = s.giveUpPlacing(name, &svc, target, len(item) > 0) || out.Ended
	}
	if out.Ended {
		s.ended(name, svc)
	}
	s.services[name] = &svc
	if !known || !svc.Equal(&e.Value) {
		item = append(item, state.PutRef(key, e.Version, &svc))
	}
	if len(item) > 0 {
		s.plan.Items = append(s.plan.Items, item)
	}
}

// will is a service of the stack as it will be when this plan is in; one without anything where it is not decided.
func (s *stackRun) will(name string) *state.Service {
	if svc := s.services[name]; svc != nil {
		return svc
	}
	return &state.Service{}
}

func (s *stackRun) step(st Step) {
	st.Stack = s.name
	s.plan.Steps = append(s.plan.Steps, st)
}

// denied says why policy denies what the stack was told to be, since a newer policy or the end of an exemption. What runs of it is healed; the rest of it does not start.
func (s *stackRun) denied() state.Reason {
	if w := s.next.Wanted; w.Decision == state.DecisionBlocked && w.Verdict.Deny && w.Release == s.next.Applied.Release {
		return w.Reasons[0]
	}
	return state.Reason{}
}

// follow restarts a service once a rollout that replaced tasks of one that it depends on with restart is over, and left that one well: as it was to be, or as it was
// before, since its tasks are new ones either way. What heals such a service, or scales it, restarts nobody.
func (s *stackRun) follow(name string, svc *state.Service, target *manifest.Service) {
	was := svc.After
	svc.After = nil
	for _, dep := range target.DependsOn {
		if !dep.Restart {
			continue
		}
		newest := 0
		for _, t := range s.v.TasksOf(state.ServiceKey(s.name, dep.Service)) {
			if t.Value.Why.ID == rollout.ReasonUpdate && t.Value.Desired == state.DesiredRun {
				newest = max(newest, t.Value.Gen)
			}
		}
		seen, known := was[dep.Service]
		if !known {
			seen = newest
		}
		if newest > seen && s.will(dep.Service).Step == state.StepDone && s.denied().ID == "" {
			seen = newest
			svc.Restart++
			svc.Started, svc.Failed = s.now.Log, nil
			if svc.Step != state.StepRollback {
				svc.Step = state.StepUpdating
			}
			if svc.Bad == "" {
				svc.Reason = state.Reason{}
			}
			s.step(Step{Action: ActReplace, Cause: CauseRevision, Service: name, Revision: svc.Revision,
				Reason: state.Reason{ID: rollout.ReasonRestart, Message: fmt.Sprintf("dependency %s was replaced (depends_on with restart: true)", dep.Service)}})
		}
		if svc.After == nil {
			svc.After = map[string]int{}
		}
		svc.After[dep.Service] = seen
	}
}

// hold says why running tasks of a service may not be replaced now: policy denies it, a person paused its rollout, or a service that it depends on is itself being updated, or
// stalled.
func (s *stackRun) hold(svc *state.Service, target *manifest.Service) state.Reason {
	if svc.Halted != nil {
		return *svc.Halted
	}
	stalled := s.denied()
	for _, dep := range target.DependsOn {
		switch up := s.will(dep.Service); {
		case up.Step == state.StepRollback, // what fails soon stops what comes after it
			svc.Step != state.StepRollback && (up.Step == state.StepUpdating && !s.idle(up) || up.Step == state.StepMonitoring && !s.started(dep, up)): // which may take days, and what goes back can't wait for that
			return state.Reason{ID: ReasonDependency, Message: fmt.Sprintf("waiting for %s to be updated", dep.Service)}
		case up.Step == state.StepPaused:
			stalled = state.Reason{ID: converge.ReasonDependedOn, Message: fmt.Sprintf("dependency %s stalled: %s", dep.Service, up.Reason.Message)}
		case dep.Condition == manifest.Completed:
			switch why := s.uncompleted(dep.Service, *up); {
			case why.ID != ReasonDependency:
				stalled = cmp.Or(why, stalled)
			case svc.Step != state.StepRollback: // a job may run for as long as it likes
				return why
			}
		}
	}
	return stalled
}

// idle says whether a service is scaled to no tasks for now: what depends on it does not wait until there is work.
func (s *stackRun) idle(svc *state.Service) bool {
	spec, ok := s.spec(svc.Target)
	return ok && spec.Autoscale != nil && svc.Replicas(spec) == 0
}

func (s *stackRun) ended(name string, svc state.Service) {
	st := Step{Action: ActFinish, Cause: CauseRevision, Service: name, Revision: svc.Revision, Reason: state.Reason{ID: ReasonDone, Message: "all tasks are healthy"}}
	if spec, ok := s.spec(svc.Target); ok && spec.Job() {
		st.Reason.Message = "all tasks completed"
		if goesOn, _ := s.runOf(name, svc); goesOn {
			st.Reason.Message = "the job is still running; the rollout no longer waits for it"
		}
	}
	switch {
	case svc.Step == state.StepPaused:
		st.Reason = state.Reason{ID: cmp.Or(svc.Reason.ID, rollout.ReasonPaused), Message: "rollout paused: " + explainPause(s.v, s.key, &svc).Message}
	case svc.Bad != "":
		st.Reason = state.Reason{ID: cmp.Or(svc.Reason.ID, ReasonRolledBack), Message: fmt.Sprintf("rolled back to %s: %s", svc.Revision, svc.Reason.Message)}
	}
	s.step(st)
}

// full says whether an item has as many changes as one plan makes to a service; see maxMoves.
func (s *stackRun) full(item state.Item) bool {
	if len(item) < maxMoves || s.dry != nil {
		return false
	}
	s.plan.wake(s.name, s.now.Log)
	return true
}

// moves turns the rollout's moves into changes of tasks.
func (s *stackRun) moves(name string, svc *state.Service, target *manifest.Service, slots []rollout.Slot, moves []rollout.Move) state.Item {
	var item state.Item
	tasks := map[string]*rollout.Task{}
	learnt := map[string]bool{}
	for _, slot := range slots {
		for i := range slot.Tasks {
			t := &slot.Tasks[i]
			if len(moves) > 0 {
				tasks[t.ID] = t
			}
			item = append(item, s.learn(t, learnt)...)
			if t.Desired == state.DesiredStop && t.Report.Phase == state.PhaseGone && !s.full(item) {
				item = append(item, forget(s.v, t.ID, t.Version)...)
			}
		}
	}
	made := 0
	for _, m := range moves {
		var t rollout.Task // a copy: the slots stay as they are
		if m.Verb != rollout.Make {
			if s.full(item) {
				continue
			}
			t = *tasks[m.Task]
		}
		switch m.Verb {
		case rollout.Make:
			if made == maxMoves && s.dry == nil {
				s.plan.wake(s.name, s.now.Log)
				continue
			}
			if limit := target.JobLimit.Parallelism; limit > 0 && s.dry == nil && s.working(slots)+made >= limit {
				continue
			}
			m.Why = s.whyLost(m.Slot, m.Why)
			task := s.makeOf(name, svc, target, m)
			item = append(item, task...)
			if len(task) > 0 { // what has no place is tried again when something changes, not at once
				made++
				for _, t := range s.away.lost[m.Slot] {
					if s.away.kept[t.ID] {
						continue
					}
					item = append(item, s.giveUp(name, t)...)
				}
			}
		case rollout.Run:
			if t.End.ID != "" || s.unwanted(svc, t.Task).ID != "" { // see endJobs
				continue
			}
			left, wait := s.succeed(t, svc, target)
			item = append(item, left...)
			if wait || s.waitsForRoom(t, target) {
				svc.Watches = true
				continue
			}
			t.Task.Desired, t.Task.Made = state.DesiredRun, s.now.Log // the slot is free: its time begins now
			item = append(item, state.Put(t.ID, t.Version, t.Task))
			s.step(Step{Action: ActStart, Cause: causeOf(t.Why), Service: name, Task: t.ID, Node: t.Node, Revision: t.Revision, Reason: t.Why})
		case rollout.Done:
			t.Task.Done = s.now.Log
			item = append(item, state.Put(t.ID, t.Version, t.Task))
		case rollout.Stop:
			m.Why = s.whyStop(m)
			t.Task.Desired, t.Task.StopWhy = state.DesiredStop, m.Why
			item = append(item, state.Put(t.ID, t.Version, t.Task))
			s.vacate(t.Task)
			s.step(Step{Action: ActStop, Cause: causeOf(m.Why), Service: name, Task: t.ID, Node: t.Node, Revision: t.Revision, Reason: m.Why})
		}
	}
	return item
}

// forget removes a task that nothing is left of.
func forget(v *state.View, id string, version uint64) state.Item {
	item := state.Item{state.Delete[state.Task](id, version)}
	if r, ok := v.Reports.Get(id); ok {
		item = append(item, state.Delete[state.Report](id, r.Version))
	}
	return item
}

// makeOf makes a task of the target, or of what its slot keeps.
func (s *stackRun) makeOf(name string, svc *state.Service, target *manifest.Service, m rollout.Move) state.Item {
	if m.Held == nil {
		return s.make(name, svc, target, m)
	}
	kept, ok := s.spec(m.Held.Spec)
	if !ok {
		return nil
	}
	of := *svc
	of.Target, of.Revision = m.Held.Spec, m.Held.Revision
	item := s.make(name, &of, kept, m)
	svc.Gen, svc.Reason = of.Gen, of.Reason
	return item
}

// make finds a place for a new task, and makes it there.
func (s *stackRun) make(name string, svc *state.Service, target *manifest.Service, m rollout.Move) state.Item {
	s.declares = s.stackOf(name, svc.Target) // a rollout that has just failed goes back
	if why := s.leaving(target, m.Slot); why != "" {
		s.refuse(name, svc, m.Slot, state.Reason{ID: ReasonNoPlace, Message: why})
		return nil
	}
	ask := schedule.Ask{Service: s.key, Home: s.home(target, m.Slot), Node: s.pins[m.Slot], Spec: target, Platforms: s.index().platforms(svc.Target)}
	atOnce := m.Ready && ask.Home == "" && s.wantedAgain(target, m.Slot)
	m.Ready = m.Ready && !atOnce
	held := s.held(s.key, m.Slot)
	bound := cmp.Or(ask.Node, ask.Home)
	ask.Stays = slices.ContainsFunc(held, func(h schedule.Held) bool { return h.Node == bound && !h.Leaving })
	for _, h := range held {
		if m.Ready || s.absent(h.Node) { // it runs after those have stopped, or nobody knows of them
			ask.Instead = append(ask.Instead, h)
		} else if !h.Leaving {
			ask.Beside = append(ask.Beside, h)
		}
	}
	place := s.placePreferringCurrent(ask, m.Slot)
	if place.Node == "" && atOnce { // then it has to wait for the room of those that leave
		ask.Instead, m.Ready = held, true
		place = s.board().Place(ask)
	}
	if place.Node == "" && svc.Step == state.StepRollback && target.BlueGreen != nil && len(ask.Beside) > 0 { // who goes back takes the room that there is
		ask.Instead, ask.Beside, m.Ready = append(ask.Instead, ask.Beside...), nil, true
		place = s.board().Place(ask)
	}
	var room []rival
	succeeds := false
	if place.Node == "" && len(s.outgoing()) > 0 {
		if next := s.placeWithout(ask); next.Node != "" {
			place, succeeds = next, true
		}
	}
	if place.Node == "" && target.Placement.Preempt {
		place, room = s.preempt(name, ask, m.Slot, place)
		m.Ready = true
	}
	if place.Node == "" {
		s.refuse(name, svc, m.Slot, state.Reason{ID: ReasonNoPlace, Message: cmp.Or(s.inactiveHome(ask, m.Slot), place.Refusal)})
		return nil
	}
	if why := s.dataInUse(place.Node, svc, target); why.ID != "" {
		s.refuse(name, svc, m.Slot, why)
		return nil
	}
	if succeeds || len(s.before(place.Node, svc, target)) > 0 {
		if s.dry == nil && s.hold(svc, target).ID != "" { // those before it serve on while it could not begin
			return nil
		}
		m.Ready = true
	}
	item, why := s.seat(name, svc, target, m, place.Node)
	if why.ID != "" && atOnce && !m.Ready { // or for the address of one
		m.Ready = true
		item, why = s.seat(name, svc, target, m, place.Node)
	}
	if why.ID != "" {
		s.refuse(name, svc, m.Slot, why)
		return nil
	}
	if len(room) > 0 {
		item = append(item, s.makeRoom(name, state.TaskID(s.name, name, m.Slot, svc.Gen), target, room)...)
	}
	return item
}

// seat makes a task on a node and gives it addresses. The reason says why it has none there.
func (s *stackRun) seat(name string, svc *state.Service, target *manifest.Service, m rollout.Move, node string) (state.Item, state.Reason) {
	addrs, why := s.addresses(node, target, m)
	if why.ID != "" {
		return nil, why
	}
	if unplaced(svc) { // there is room again
		svc.Step, svc.Started = state.StepUpdating, s.now.Log
		if svc.Bad != "" {
			svc.Step = state.StepRollback
		}
	}
	if svc.Step == state.StepDone && svc.Reason.ID == rollout.ReasonAway { // what was waited for is not: the service is well when the new task is
		svc.Step, svc.Started, svc.Failed = state.StepUpdating, s.now.Log, nil
	}
	if noPlace(svc.Reason) && svc.Bad == "" { // else it says why the bad spec was left
		svc.Reason = state.Reason{}
	}
	svc.Gen++
	t := &state.Task{
		ID: state.TaskID(s.name, name, m.Slot, svc.Gen), Stack: s.name, Service: name, Slot: m.Slot, Gen: svc.Gen, Node: node,
		Spec: svc.Target, Revision: svc.Revision, Restart: svc.Restart, Desired: state.DesiredRun, Addrs: addrs, Made: s.now.Log, Why: m.Why,
		Images: s.pinnedDigests(svc.Target, target), Tick: s.run.Tick, Request: s.run.Request,
	}
	if m.Ready {
		t.Desired = state.DesiredReady
	}
	s.board().Take(node, s.key, target)
	s.take(t, target)
	item := append(s.volumes(node, target, m.Slot), state.PutRef(t.ID, 0, t))
	st := Step{Action: ActCreate, Cause: causeOf(m.Why), Service: name, Task: t.ID, Node: t.Node, Revision: t.Revision, Reason: m.Why}
	switch {
	case m.Why.ID == rollout.ReasonUpdate, causeOf(m.Why) == CauseHeal:
		st.Action = ActReplace
	case svc.Step == state.StepDone:
		st.Cause = CauseHeal
	}
	s.step(st)
	return item, state.Reason{}
}

// outcome says what became of the applied revision, once that is known.
func (s *stackRun) outcome() {
	o := &s.next.Outcome
	if s.next.Back != nil && s.entry.Value.Back == nil { // it begins to go back
		return
	}
	var stalled, back *state.Service
	denied, held := s.denied(), false
	for _, name := range s.names {
		svc, there := s.will(name), s.services[name] != nil
		turn := turnNow
		if want := s.release.Services[name]; svc.Target != want && svc.Bad != want && denied.ID == "" {
			turn = s.turnOf(name)
		} else if svc.Step == state.StepDone && svc.Bad == "" {
			done, why := s.completed(name, *svc)
			if turn = done; done == turnNever {
				failed := *svc
				failed.Step, failed.Reason = state.StepPaused, why
				turn, svc = turnNow, &failed
			}
		}
		switch {
		case turn == turnNever || s.afterwards(name):
		case turn == turnNow && svc.Step == state.StepPaused:
			if stalled == nil || stalled.Reason.ID == converge.ReasonDependedOn { // what stalled by itself tells more than what waits for it
				explained := *svc
				explained.Reason = explainPause(s.v, state.ServiceKey(s.name, name), svc)
				explained.Reason.Message += s.explainKeptRename(name, svc)
				stalled = &explained
			}
		case svc.Step == state.StepDone && svc.Bad == "" && (svc.Reason.ID == rollout.ReasonAway || o.Kind == state.Stalled && noPlace(svc.Reason)):
			if stalled == nil {
				stalled = svc
			}
		case denied.ID != "" && (!there || svc.Step != state.StepDone || svc.Target != s.release.Services[name] && svc.Bad != s.release.Services[name]):
			held = true
		case turn == turnWaits || !there || svc.Step != state.StepDone: // not known yet
			if o.Kind == state.Stalled && (o.Reason.ID == ReasonPolicy || o.Reason.ID == rollout.ReasonAway) { // it goes on
				o.Kind, o.Reason, o.Ended = "", state.Reason{}, time.Time{}
			}
			return
		case svc.Bad != "" && svc.Bad == s.release.Services[name]:
			if back == nil || back.Along || s.release.Stack.RollbackStack { // what failed tells more than what only says that it went back with it
				back = svc
			}
		}
	}
	kind, why, to := state.Deployed, state.Reason{ID: ReasonDone, Message: "every service is healthy"}, manifest.Revision{}
	switch {
	case stalled != nil:
		kind, why = state.Stalled, state.Reason{ID: cmp.Or(stalled.Reason.ID, rollout.ReasonPaused), Message: cmp.Or(stalled.Reason.Message, "a rollout is paused and has not recovered")}
	case held:
		kind, why = state.Stalled, denied
	case back != nil:
		kind, why, to = state.RolledBack, s.explainSecretRollback(back), back.Revision
		if s.next.Stable != nil {
			why.Message += NotUndone(s.v, s.name, s.next.Applied.Release, s.next.Stable.Release)
		}
	}
	finished := o.Kind == state.Deployed || o.Kind == state.RolledBack
	if finished && stalled != nil && (stalled.Step == state.StepDone || rollout.Awaits(why)) {
		return // an outage changes health, not the result of a finished rollout
	}
	if o.Kind == kind {
		rollbackFailed := stalled != nil && stalled.Bad != ""
		if (o.Reason.ID == rollout.ReasonAway || rollbackFailed) && why.Message != "" { // for another node, or something else, by now
			o.Reason = why
		}
		return
	}
	s.ends(kind, why, to)
	if kind == state.Deployed {
		s.next.Stable, o.Reason = s.next.Applied, state.Reason{}
	}
}

// ends says what became of the applied revision.
func (s *stackRun) ends(kind state.OutcomeKind, why state.Reason, to manifest.Revision) {
	o := &s.next.Outcome
	o.Kind, o.Reason, o.To, o.Ended = kind, why, to, s.now.Log
	s.step(Step{Action: ActFinish, Cause: CauseRevision, Revision: o.Revision, Reason: state.Reason{ID: cmp.Or(why.ID, ReasonRolledBack), Message: string(kind) + ": " + why.Message}})
}

// beginRollout starts a new rollout of the service's target.
func beginRollout(svc *state.Service, now time.Time) {
	svc.Step, svc.Started, svc.Failed = state.StepUpdating, now, nil
}
