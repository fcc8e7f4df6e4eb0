package decide

import (
	"cmp"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept/probation"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/network/address"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/release/dependency"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/release/images"
	"github.com/gitopsd/gitopsd/reconcile/release/jobs"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// serviceRun decides one service of a stack.
type serviceRun struct {
	*stackRun
	service string // name of the service
	key     string // "stack/service"
	isKept  bool   // it has left Git; see keepService

	declarations  *manifest.Stack           // volumes and other declarations of the target's release
	constraints   *schedule.Terms           // placement constraints, built on first use
	slotNodes     map[int]string            // node of each slot of a global service
	displaced     map[string]string         // why a task must leave its node, by task ID
	preparedSpecs map[int]*manifest.Service // by slot, of the tasks that this plan has created to start later
	unplacedSlots map[int]bool              // slots that this plan could not place
	cannotPreempt bool                      // no task can be preempted for this service
	portConflict  bool                      // another service holds a port that an in-place update needs
	isGated       bool                      // a dependency would keep a task of the unfinished update from starting
	exclusion     rollout.Exclusion
	digests       map[string]string // image pins that this plan changes, by key
	loss          nodeLoss
	found         answers.Answer // of its ports
	downSince     time.Time      // as stored
	earlierRuns   []rollout.Task // retained tasks of a job's earlier runs
	run           state.Task     // tick, request or backup to copy into new tasks

	rotation  map[string]rollout.RotationRules // by spec, built on first use
	unrotated state.Reason                     // as stored

	donors     map[*manifest.Service][]string // the latest result of portDonors
	imageWaits []state.Change                 // see trackImageWait

	preparedTasks []*state.Task // that this plan creates to start later
	renewed       []string      // the containers that this plan replaces inside their task
	unchangedGens []int         // of the tasks that this plan creates with a version that already runs

	placedBecause   string   // explains the node of the next task
	recordedVolumes []string // keys of the volume records in the service's item
}

func (s *stackRun) newServiceRun(name string) *serviceRun {
	return &serviceRun{stackRun: s, service: name, key: state.ServiceKey(s.name, name)}
}

// serviceDraft is the next state of a service, and what each of its steps leaves for the later ones. steps.go lists them.
type serviceDraft struct {
	*serviceRun
	stored  *state.Entry[state.Service] // zero unless isKnown
	isKnown bool
	want    string // the spec that Git asks for
	svc     *state.Service
	target  *manifest.Service
	item    state.Item // the changes so far
	pins    state.Item // where its data and host files are; they follow the changes of tasks in the item
	lastGen int        // of the newest task before this plan

	isNewSchedule bool         // the scheduled service has just got its target
	isTolerating  bool         // probation must see changes of other services while the rollout lasts
	gate          state.Reason // see serviceRun.isGated

	slots          []rollout.Slot
	withSuccessors []rollout.Slot // slots, including the tasks of a rotation
	inPlace        []rollout.Task // tasks that get the target without a restart
	roomless       []int          // slots of the autoscaler that are left out, because they find no room
	isMigrated     bool           // a new image may have changed local data

	out            rollout.Output
	failedBefore   int  // the number of failed tasks before the step of the rollout
	hasTaskChanges bool // before those of a rotation
}

// decideService plans the next changes of the service.
func (s *serviceRun) decideService() {
	stored := s.v.Services.Ref(s.key)
	isKnown := stored != nil
	if !isKnown {
		stored = &state.Entry[state.Service]{}
	}
	svc := stored.Value
	want := s.release.Services[s.service]
	if s.isKept {
		want = s.keptSpec(s.service, &svc)
	}
	s.draft = serviceDraft{serviceRun: s, stored: stored, isKnown: isKnown, want: want, svc: &svc}
	runSteps(s.decision, serviceSteps, &s.draft)
}

// yieldToPreemption reports whether this plan already takes tasks from the service, which then waits for the next one.
func (s *serviceDraft) yieldToPreemption() bool {
	if !s.preempted[s.key] {
		return false
	}
	if s.svc.Target != s.want && s.svc.Bad != s.want {
		transition.Continue(s.svc) // dependents must not take the new spec as deployed
	}
	s.services[s.service] = s.svc
	return true
}

// lacksTarget selects and loads the spec that the tasks should have, and reports whether there is none yet.
func (s *serviceDraft) lacksTarget() bool {
	if s.selectTarget(s.svc, s.isKnown, s.want) {
		s.target = s.ix.spec(s.svc.Target)
	}
	return s.target == nil
}

// adoptTarget gives the service the digests, baseline, ports and addresses that go with its target.
func (s *serviceDraft) adoptTarget() {
	svc := s.svc
	if s.isKnown && svc.Target != s.stored.Value.Target {
		s.item = s.inheritDigests(&s.stored.Value, svc.Target)
	}
	knowsNoPort := svc.Baseline == nil || len(svc.Baseline.Open) == 0 // a node may report the first one late
	if isRestarting := svc.Step == state.StepUpdating && svc.Stable == svc.Target; isRestarting && knowsNoPort {
		svc.Baseline = cmp.Or(answers.Baseline(s.v, s.key), svc.Baseline)
	}
	s.declarations = s.stackOf(s.service, svc.Target)
	svc.Ports = s.hostPorts(s.retainedPorts(svc.Ports), s.target)
	s.trackFormer(svc, s.target)
	s.vips.Assign(s.v, &s.next, svc, s.target)
}

func (s *serviceDraft) trackPins() {
	s.pins = append(s.trackCopies(s.svc, s.target), s.trackResidence(s.isKnown, s.target)...)
}

func (s *serviceDraft) admitAnsweringTasks() { s.admitTasks(s.svc) }

// resetFindings clears the fields that each decision derives again, and remembers what was stored.
func (s *serviceDraft) resetFindings() {
	s.lastGen = s.svc.Gen
	s.downSince = s.svc.DownSince
	s.unrotated = s.svc.Unrotated
	s.svc.Down = state.Reason{}
	s.svc.DownSince = time.Time{}
	s.svc.Unrotated = state.Reason{}
}

func (s *serviceDraft) runTaskSteps() { runSteps(s.decision, taskSteps, s) }

func (s *serviceDraft) withholdNewTasks() { s.withholdTasks(s.svc, s.target, s.lastGen) }

// trackProbation records whether the last update has worked.
func (s *serviceDraft) trackProbation() {
	if s.isTolerating && deployment.IsRollingOut(s.svc.Step) {
		s.svc.Watches = true
	}
	if !s.target.Job() {
		s.plan.WakeAt(s.name, probation.Track(s.v, s.key, s.svc, s.stored.Value.Stable, s.now))
	}
}

// storeService adds the service and all its changes to the plan, as one item.
func (s *serviceDraft) storeService() {
	svc := s.svc
	s.item = append(s.item, s.pins...)
	_, isBlocked := s.dataBlockers[s.service]
	svc.Watches = svc.Watches || isBlocked
	s.services[s.service] = svc
	if !s.isKnown || !state.ForFormat(svc, s.v.Format).Equal(&s.stored.Value) {
		s.item = append(s.item, state.PutRef(s.key, s.stored.Version, svc))
		s.item = append(s.item, address.Remember(s.v, &s.next, &s.stored.Value, svc)...)
	}
	if len(s.item) > 0 {
		s.plan.Items = append(s.plan.Items, s.item)
	}
}

// selectTarget points the service at the wanted spec if its rollout may start. It returns false if
// the service does not run yet and may not start.
func (s *serviceRun) selectTarget(svc *state.Service, known bool, want string) bool {
	held := deployment.PolicyDenial(&s.next).ID != "" || s.awaitsTurn(svc, want)
	returning := svc.Removing || (known && change.WasHandedOver(svc))
	if svc.Along && s.rollbackTrigger(want) == "" && len(s.rejectedPeers()) == 0 {
		rollout.Retry(svc)
		s.next.Back = nil // a new failure gets its own reason
	}
	revision := s.next.Applied.Revision
	if s.isKept { // it belongs to an earlier revision, and has no turn in this one
		revision = svc.Revision
		held = false
	}
	if isChanged := svc.Target != want && svc.Bad != want; isChanged && !s.isKept && s.awaitsMove() {
		return known && !returning
	}
	switch {
	case (!known || returning) && held:
		return false
	case held && svc.Target != want: // keep healing the current spec
	case !known:
		*svc = state.Service{Target: want, Revision: revision, Gen: s.retired, Baseline: s.inheritedBaseline(want)}
		transition.Begin(svc, s.now.Log)
	case returning:
		if svc.Target != want {
			svc.Baseline = nil
		}
		if svc.Baseline == nil && !s.isKept {
			svc.Baseline = s.inheritedBaseline(want)
		}
		*svc = state.Service{
			Target:   want,
			Revision: revision,
			Restart:  svc.Restart,
			Gen:      svc.Gen,
			Ticks:    jobs.SuspendedTicks(svc.Ticks),
			Baseline: svc.Baseline,
		}
		transition.Begin(svc, s.now.Log)
	case svc.Target != want && svc.Bad != want:
		if why := s.checkUpdate(svc, want); why.ID != "" {
			s.blockUpdate(why)
		} else {
			s.beginUpdate(svc, want)
		}
	case svc.Bad != "" && svc.Bad != want: // Git was reverted, so the failed spec may be tried again
		rollout.Retry(svc)
		svc.Revision = revision
		if svc.Step != state.StepDone {
			transition.Begin(svc, s.now.Log)
		}
	}
	return true
}

// awaitsTurn reports whether the service must keep its current spec for now. A withdrawal awaits no hook or job.
func (s *serviceRun) awaitsTurn(svc *state.Service, want string) bool {
	if s.turnOf(s.service) == turnNow || s.skipsHooks() {
		return false
	}
	return s.awaitsSnapshot || s.tie.IsHeld || !dependency.IsWithdrawal(s.v, s.key, svc, want)
}

// blockUpdate records why the service keeps its current spec. The stack's outcome reports it.
func (s *serviceRun) blockUpdate(why state.Reason) {
	if s.dataBlockers == nil {
		s.dataBlockers = map[string]state.Reason{}
	}
	s.awaitsLook = s.awaitsLook || why.ID == catalog.PlacementLooking
	s.dataBlockers[s.service] = plan.Reasonf(why.ID, "the update waits: ").Quote(why)
	if s.dry != nil {
		s.addStep(plan.Step{Action: plan.ActRefuse, Service: s.service, Revision: s.next.Applied.Revision, Reason: why})
	}
}

// beginUpdate starts the rollout of another spec.
func (s *serviceRun) beginUpdate(svc *state.Service, want string) {
	before := *svc
	old, next := s.ix.spec(svc.Target), s.ix.spec(want)
	if old != nil && next != nil {
		svc.Scale = deployment.InitialScale(*svc, old, next)
	}
	// An unfinished rollout shows nothing about what should work, and neither does an outage.
	if svc.Step == state.StepDone && (svc.Down.ID != catalog.PortClosed || svc.Baseline == nil) {
		svc.Baseline = answers.Baseline(s.v, s.key)
	}
	last, alreadyRan := cmp.Or(svc.Instead, svc.Target), s.completedBefore(*svc, want)
	svc.Target, svc.Revision, svc.Instead = want, s.next.Applied.Revision, ""
	rollout.Retry(svc)
	transition.Begin(svc, s.now.Log)
	svc.Stage, svc.StageAt, svc.Metrics, svc.Asked, svc.Halted = 0, time.Time{}, nil, nil, nil
	s.selectSteps(svc, &before)
	if deployment.IsOneTimeJob(next) && !alreadyRan && !images.ChangesOnlyNextRun(old, next) {
		if _, failed := s.lastRun(s.key, last); failed {
			svc.Restart++ // even an in-place change retries a failed job
		}
	}
	// The stack returns to a version that has served. That needs no canary, and must not fall back to the failed one.
	if deployment.WentBack(s.next) && next != nil && !next.Job() {
		svc.Stable, svc.StableRevision, svc.Aside = want, svc.Revision, nil
		svc.FormerStable = ""
	}
	if alreadyRan && last != want {
		transition.SkipRun(svc, last)
		svc.Stable = want
		svc.StableRevision = svc.Revision
	}
}
