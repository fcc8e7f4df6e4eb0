package reconcile

import (
	"iter"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/address"
	"github.com/gitopsd/gitopsd/reconcile/internal/answers"
	"github.com/gitopsd/gitopsd/reconcile/internal/change"
	"github.com/gitopsd/gitopsd/reconcile/internal/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/deployment"
	"github.com/gitopsd/gitopsd/reconcile/internal/volumes"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Reasons that Decide gives.
const (
	ReasonNoAddress = "network.full"
)

// Decide plans the changes that move the cluster toward the accepted revisions, and when to decide
// again. The plan is empty once the cluster has converged.
func Decide(v *state.View, now Now) Plan { return NewIndex(v).Decide(now) }

// Decide is [Decide] for the index's view.
func (ix *Index) Decide(now Now) Plan {
	d := ix.decision(now)
	d.decideStacks(ix.v.Stacks.All())
	return d.finish()
}

// DecideStacks is [Decide] for the named stacks. If they include all stacks that are [Due], the
// plan is the same.
func DecideStacks(v *state.View, names []string, now Now) Plan {
	return NewIndex(v).DecideStacks(names, now)
}

// DecideStacks is [DecideStacks] for the index's view.
func (ix *Index) DecideStacks(names []string, now Now) Plan {
	d := ix.decision(now)
	d.decideStacks(func(yield func(string, state.Entry[state.Stack]) bool) {
		for _, name := range names {
			if e, ok := ix.v.Stacks.Get(name); ok && !yield(name, e) {
				return
			}
		}
	})
	return d.finish()
}

// finish restores the index and returns the plan.
func (d *decision) finish() Plan {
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

// decision is one run of Decide. Addresses, ports and subnets count as taken as soon as it
// allocates them.
type decision struct {
	v    *state.View
	now  Now
	plan Plan

	ix     *Index                      // includes this plan's tentative changes
	used   []holding                   // address changes to undo in the index
	placed *schedule.Board             // the index's board, set on first use
	taken  map[string][]address.Subnet // subnets of the nodes that this plan changes
	nets   map[string]*state.Network   // networks that this plan changes; nil = removes

	changedVolumes map[string]bool   // keys of the volume records that this plan writes
	located        *data.Locator     // set on first use
	homeRecords    *bool             // whether any volume has one, set on first use
	retired        int               // highest task generation of any deleted service
	ports          map[uint16]bool   // host ports that this plan chooses
	taskPorts      map[nodePort]bool // dynamic ports in use, built on first use

	ranks       map[string]map[string]int // by stack and service, built on first use
	candidates  []evictionCandidate       // built on first use
	preempted   map[string]bool           // services that this plan takes tasks from
	createdTask bool                      // this plan creates a task
	taskBuffer  []rollout.Task            // reused for the slots of each service
	vips        address.VIPAllocator
	changes     change.Cluster
	dry         *dryRun // nil unless this is a dry run
}

func (ix *Index) decision(now Now) *decision {
	retired, _ := ix.v.Retired.Get(state.RetiredKey)
	return &decision{
		v:              ix.v,
		ix:             ix,
		changes:        change.Cluster{View: ix.v},
		now:            now,
		retired:        retired.Value.Gen,
		taken:          map[string][]address.Subnet{},
		nets:           map[string]*state.Network{},
		changedVolumes: map[string]bool{},
		ports:          map[uint16]bool{},
	}
}

// index returns the decision's index, creating it if needed.
func (d *decision) index() *Index {
	if d.ix == nil { // read-only queries start without one
		d.ix = NewIndex(d.v)
	}
	return d.ix
}

// decideStacks decides stacks in name order. Services of a higher rank go first across all stacks,
// so that they get the free capacity.
func (d *decision) decideStacks(all iter.Seq2[string, state.Entry[state.Stack]]) {
	var runs []*stackRun
	ranks := []int{0}
	for name, e := range all {
		s := &stackRun{decision: d, name: name, entry: e, next: e.Value}
		s.prepare()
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
			s.decideRank(rank)
		}
	}
}

// stackRun decides one stack.
type stackRun struct {
	*decision
	name        string
	entry       state.Entry[state.Stack]
	next        state.Stack
	release     state.Release
	names       []string       // service names, sorted
	order       []string       // service names, dependencies first
	rank        map[string]int // non-zero ranks by service
	lowest      int            // the lowest rank
	deleted     bool
	relocations state.Item // restarts to write together with a newly applied release
	// services holds the planned state of the services decided so far.
	services map[string]*state.Service
	// Tasks of services that left the release, and the tasks and services that this plan stops for
	// a successor.
	outgoingCache []evictionCandidate
	handedOver    map[string]bool

	// dataBlockers says why services keep their current spec; see checkUpdate.
	dataBlockers map[string]state.Reason

	gangs map[string]*gangPlan // built on first use
	// workCopyNodes has, by source, the node of the first task that this plan creates with a writable repository path.
	workCopyNodes map[string]string

	findings answers.Findings // of the services decided so far

	awaitsSnapshot bool // no update may start; see isSnapshotAwaited
}

// prepare loads the applied release and orders its services.
func (s *stackRun) prepare() {
	if s.next.Removing || s.cancelVolumeRemovals() || s.passGate() || s.next.Applied == nil {
		return
	}
	rel := s.index().applied(s.next)
	if rel == nil {
		return // the release arrives in a later entry
	}
	s.release = *rel
	s.next.ClusterIPs = s.vips.ClusterIPs(s.v, &s.next, &rel.Stack)
	s.next.KeptClaims = volumes.KeptClaims(s.v, &s.next, &rel.Stack)
	s.awaitsSnapshot = rel.Stack.HasBackups && s.dry == nil && volumes.IsSnapshotAwaited(s.v, &s.next)
	s.names = rel.Names()
	s.services = map[string]*state.Service{}
	s.order, s.rank = s.orderServices(rel, s.names)
	if s.dry != nil {
		slices.SortStableFunc(s.order, func(a, b string) int {
			return slices.Index(s.dry.late, state.ServiceKey(s.name, a)) - slices.Index(s.dry.late,
				state.ServiceKey(s.name, b))
		})
	}
	if len(s.rank) > 0 {
		s.lowest = manifest.MaxPriority
		for _, name := range s.order {
			s.lowest = min(s.lowest, s.rank[name])
		}
	}
}

// decideRank decides the services of one rank, and after the stack's lowest rank the stack itself.
func (s *stackRun) decideRank(rank int) {
	for _, name := range s.order {
		if s.rank[name] == rank {
			run := s.newServiceRun(name)
			run.decideService()
			s.findings.Add(run.found)
		}
	}
	if rank != s.lowest {
		return
	}
	switch {
	case s.entry.Value.Removing:
		s.removeStack()
	case s.services != nil:
		s.conclude()
	}
	s.storeStack()
}

// conclude draws the consequences of the services' rollouts. After a rollback, the next plan continues.
func (s *stackRun) conclude() {
	if s.rollBackStack(nil) {
		return
	}
	s.findings.Add(answers.Findings{IsPruning: s.prune()})
	routes := s.checkRoutes()
	if s.rollBackStack(&routes) {
		return
	}
	s.updateOutcome(&routes)
}

// checkRoutes records whether clients get answers from the stack.
func (s *stackRun) checkRoutes() (r answers.Result) {
	if s.dry == nil {
		r = answers.CheckRoutes(answers.Input{
			View: s.v, Now: s.now, Routed: &s.ix.routed,
			Stack: &s.next, Release: &s.release, Services: s.services, Findings: s.findings,
			IsRollingOut: func() bool { return s.collectResults().pending },
		})
		s.next.Pruned = r.Pruned
		s.plan.WakeAt(s.name, r.Wake)
	}
	s.next.Down = r.Down
	if r.Reopens {
		deployment.Transition(&s.next.Outcome, deployment.Result{}, s.now.Log)
	}
	return r
}

// storeStack adds the stack's record to the plan, if it has changed.
func (s *stackRun) storeStack() {
	if !s.deleted && !reflect.DeepEqual(state.ForFormat(&s.next, s.v.Format), &s.entry.Value) {
		s.plan.Items = append(s.plan.Items, append(s.relocations, state.PutRef(s.name, s.entry.Version, &s.next)))
	}
}

func (d *decision) spec(hash string) (*manifest.Service, bool) {
	s := d.index().spec(hash)
	return s, s != nil
}

// plannedService returns a service as it will be after this plan, or a zero Service if it has not
// been decided.
func (s *stackRun) plannedService(name string) *state.Service {
	if svc := s.services[name]; svc != nil {
		return svc
	}
	return &state.Service{}
}

func (s *stackRun) addStep(st Step) {
	st.Stack = s.name
	s.plan.Steps = append(s.plan.Steps, st)
}
