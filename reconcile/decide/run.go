package decide

import (
	"github.com/gitopsd/gitopsd/reconcile/accept/ties"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/network/address"
	"github.com/gitopsd/gitopsd/reconcile/network/subnets"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/service/rollout"
	"github.com/gitopsd/gitopsd/reconcile/sites"
	"github.com/gitopsd/gitopsd/reconcile/sites/answers"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/machine"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the state of one decision. steps.go lists its steps.

// decision is one run of Decide. Addresses, ports and subnets count as taken as soon as it
// allocates them.
type decision struct {
	v    *state.View
	now  plan.Now
	plan plan.Plan

	ix     *Index                      // includes this plan's tentative changes
	used   []holding                   // address changes to undo in the index
	placed *schedule.Board             // the index's board, set on first use
	taken  map[string][]address.Subnet // subnets of the nodes that this plan changes
	nets   map[string]*state.Network   // networks that this plan changes; nil = removes

	changedVolumes map[string]bool           // keys of the volume records that this plan writes
	located        *data.Locator             // set on first use
	homeRecords    *bool                     // whether any volume has one, set on first use
	settled        map[string]string         // node of each service with host use that gets a task in this plan
	residents      map[string]map[string]int // services with host use by source and node, built on first use
	departed       []*machine.Service        // services with host use that have left Git; built on first use
	retired        int                       // highest task generation of any deleted service
	ports          map[uint16]bool           // host ports that this plan chooses
	taskPorts      map[nodePort]bool         // dynamic ports in use, built on first use

	ranks       map[string]map[string]int // by stack and service, built on first use
	candidates  []evictionCandidate       // built on first use
	preempted   map[string]bool           // services that this plan takes tasks from
	createdTask bool                      // this plan creates a task
	taskBuffer  []rollout.Task            // reused for the slots of each service
	vips        address.VIPAllocator
	changes     change.Cluster
	ties        ties.Checker
	sites       sites.Groups
	// handedOver has the tasks and services that this plan stops for a successor. written has the leaving services
	// that it changes otherwise. A plan can write each object only once.
	handedOver, written map[string]bool
	plannedWriters      []plannedWriter     // see claimData
	keptTasks           []evictionCandidate // see outgoingTasks; built on first use

	// One service and one stack are decided at a time, so these are reused.
	draft        serviceDraft
	stackAnswers answers.Result // of the ports and sites of the stack

	moveLimit int             // see maxMoves
	released  map[string]bool // tasks that have left the board before their end, which only a dry run assumes
	dry       *dryRun         // nil unless this is a dry run
}

// finish restores the index and returns the plan.
func (d *decision) finish() plan.Plan {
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

func (ix *Index) decision(now plan.Now) *decision {
	retired, _ := ix.v.Retired.Get(state.RetiredKey)
	return &decision{
		v:              ix.v,
		ix:             ix,
		changes:        change.Cluster{View: ix.v},
		ties:           ties.Checker{View: ix.v},
		sites:          sites.Groups{View: ix.v},
		now:            now,
		moveLimit:      maxMoves,
		retired:        retired.Value.Gen,
		taken:          map[string][]address.Subnet{},
		nets:           map[string]*state.Network{},
		changedVolumes: map[string]bool{},
		settled:        map[string]string{},
		ports:          map[uint16]bool{},
		ranks:          map[string]map[string]int{},
		preempted:      map[string]bool{},
		handedOver:     map[string]bool{},
		written:        map[string]bool{},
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
	services      map[string]*state.Service
	outgoingCache []evictionCandidate // see outgoingTasks

	rejected *[]string // see rejectedServices; set on first use

	tie   ties.Verdict
	turns map[string]turn // of the services that wait; see findTurns

	// dataBlockers says why services keep their current spec; see checkUpdate.
	dataBlockers map[string]state.Reason

	looker        *machine.Looker // set on first use
	isMoveBlocked *bool           // see awaitsMove; set on first use
	awaitsLook    bool            // an update waits for the nodes to look at their disks

	gangs map[string]*gangPlan // built on first use
	// workCopyNodes has, by source, the node of the first task that this plan creates with a writable repository path.
	workCopyNodes map[string]string

	portAnswer answers.Answer // of the services decided so far

	vacated []subnets.Change // see findVacatedNetworks
	spreads []spreadMove     // of this plan

	awaitsSnapshot bool // no update may start; see volumes.IsSnapshotAwaited
}

func (d *decision) spec(hash string) (*manifest.Service, bool) {
	s := d.ix.spec(hash)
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

func (s *stackRun) addStep(st plan.Step) {
	st.Stack = s.name
	s.plan.Steps = append(s.plan.Steps, st)
}
