// Package converge decides what a node does next, given its assigned tasks and its containers.
//
// The worker reads its assignments from the local replica ([Assignment]), its containers from the runtime
// ([Container]) and its in-memory task state ([Memory]), and calls [Next]. The result is at most one
// [Action] per task, a report for each task, and the time to call again. A task is pulled, created and
// started. When it exits, it backs off and is recreated as the next attempt. Each call makes one
// transition: the worker performs it, observes the result and calls again.
//
// State that must survive an agent restart is in container labels (attempt, streak, failures) or in the
// last report. Everything in Memory can be lost.
package converge

import (
	"fmt"
	"hash/fnv"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Limits of the restart backoff. The first restart is immediate. Later delays double, starting from
// restart_policy.delay.
const (
	BackoffCap = 5 * time.Minute
	StreakEnds = 10 * time.Minute // a run of this length resets the backoff
	usefulRun  = 10 * time.Second // the same, if it ends with exit code 0 or the service has Docker's delays
	dockerCap  = time.Minute      // BackoffCap with Docker's delays
)

// Assignment is a task of this node with its spec.
type Assignment struct {
	state.Task
	Spec manifest.Service
	Last state.Report // the previous report
	// Gate is the reason why the task cannot start yet; empty if it can.
	Gate state.Reason
	// MayMigrate keeps a task that has never been ready from being stopped for failing its health check. It
	// may be nil, and is called only for such a failure.
	MayMigrate func() bool
	// SparesUnhealthy is [state.Stack.SparesUnhealthy].
	SparesUnhealthy bool
	// IsWorker is [IsWorker] for its service.
	IsWorker bool
	// AwaitsClients is [state.AwaitsClients]. Such a task is prepared only once it has its network namespace.
	AwaitsClients bool
	// KeepsNodeLookups is set while it has a running container that was created when the node sent all its DNS queries.
	KeepsNodeLookups bool
	// Lease is when an exclusive task's lease expires, on the node's clock. It cannot start without one.
	Lease time.Time
	// Report means that drift is reported but not corrected. Ignore lists field paths, such as
	// resources.memory, whose drift is ignored.
	Report bool
	Ignore []string
	// Joined holds what operators have requested for its joined services, by name.
	Joined map[string]JoinedRequest
}

// Container is one container of a task as the runtime sees it, with its labels read.
type Container struct {
	ID        string
	Task      string
	Name      string // of the container in its spec
	Attempt   int
	Streak    int // restarts in a row before this attempt
	Failures  int // failed attempts before this one
	Digest    string
	Phase     ContainerPhase
	ExitCode  int
	OOM       bool
	Started   time.Time
	Exited    time.Time
	Limits    manifest.Resources
	Asked     string // the limits that were set last, as [manifest.Resources.Live] has them; "" = unknown
	Fenced    bool   // killed by the keeper because the task's lease expired
	KilledFor string // the program for which a runtime rule killed it
	Init      bool   // must finish before the other containers start
	// Renewals counts the consecutive times that a joined service was recreated alone within the attempt.
	Renewals int
	Request  uint64 // [JoinedRequest.Restart] when it was created
	Gen      int    // [state.Renewal.Gen] when it was created
}

// Ends reports whether the container's exit ends its attempt. An exit of the main container always
// does, and so does any failure. A sidecar's clean exit does only if the service must run permanently.
// This does not apply to a container that [RestartsAlone] or is optional.
func (c Container) Ends(spec *manifest.Service) bool {
	switch {
	case c.Phase != Exited, isOptional(spec, c.Name) && !c.Fenced:
		return false
	case c.ExitCode != 0 || c.OOM || c.Name == spec.Main().Name:
		return true
	}
	if own := spec.Container(c.Name); own != nil && own.EndsRun {
		return !c.Init
	}
	return !c.Init && !spec.Job() && spec.Restart.Condition == manifest.RestartAny
}

func (c Container) hasSucceeded() bool {
	return c.Phase == Exited && c.ExitCode == 0 && !c.OOM && !c.Fenced
}

// isLive reports whether the container has a process.
func (c Container) isLive() bool { return c.Phase == Running || c.Phase == Paused }

// ContainerPhase is where a container is in its life.
type ContainerPhase string

// The phases of a container.
const (
	Created ContainerPhase = "created"
	Running ContainerPhase = "running"
	Paused  ContainerPhase = "paused"
	Exited  ContainerPhase = "exited"
	// Lost means that the container has a record but no process and no exit status, as after a reboot.
	Lost ContainerPhase = "lost"
)

// Memory is what the worker remembers of a task.
type Memory struct {
	Busy    bool                    // an action is in progress
	Images  map[string]string       // container -> digest, once pulled
	Health  state.Health            // health of the running attempt
	Beside  map[string]state.Health // health of the other running containers
	Why     string                  // error of the last failed health check
	Takes   state.Health            // result of the readiness probe, if there is one
	TakeWhy string                  // error of the last failed readiness probe
	Lasted  time.Duration           // the longest run of the current streak; see NoteExit
	Trouble *Trouble                // the last action failed
	Killed  int                     // attempt that was stopped for being unhealthy
	Failed  string                  // hash of the checks that it failed
	Network bool                    // the task's network namespace exists
	Ended   state.Reason            // why the previous attempt ended
	Ends    []time.Time             // exit times, for restart_policy.window
	Timing  manifest.Health         // of the health check, with its defaults
	Outage  state.Outage            // of the previous report, which the log may not have yet

	Stale   int       // attempt that must restart, because the output of a template has changed
	StaleAt time.Time // when it does, if it is ready; see ScheduleRestart
	turn    turn

	lastUseful int // the latest attempt that ran for usefulRun; see NoteExit

	Interrupted int // attempt that root has stopped or restarted on the node

	Renewed map[string]Renewal // by container; see NoteRenewal
	// Prepared is the spec for which the pending containers of [state.Task.Renewals] are ready to be replaced, unless
	// NeedsTask is set.
	Prepared  string
	NeedsTask bool

	BesideWhy map[string]string // like Why, for each container in Beside
	// NeverPassed marks the checks that have used up their retries without ever passing: "" for that of Why, and the
	// others by container.
	NeverPassed map[string]bool
}

// Trouble is an action that failed.
type Trouble struct {
	Reason    state.Reason
	Count     int
	At        time.Time
	Permanent bool // trying again with the same spec gives the same failure
	Fault     bool // the spec is at fault, not its surroundings: it counts as a failure of the task
}

// Verb is the kind of an action.
type Verb string

// The verbs.
const (
	Pull   Verb = "pull"   // pull the task's images
	Attach Verb = "attach" // pull, and create the network, for containers that must not be created yet
	Create Verb = "create" // remove earlier attempts, then create the network, mounts and containers
	Start  Verb = "start"  // run the created containers, in order
	Kill   Verb = "kill"   // stop the containers of an unhealthy attempt; it is then restarted like any that ended
	Stop   Verb = "stop"   // stop the remaining containers of an ended attempt
	Remove Verb = "remove" // drain, stop and remove the task
	Renew  Verb = "renew"  // stop, recreate and start the container of one joined service
	// Prepare pulls the images of some joined services, and begins their checkpoint. Replace then stops them all, and
	// starts their new containers.
	Prepare Verb = "prepare"
	Replace Verb = "replace"
	Limit   Verb = "limit"  // apply the spec's resource limits
	Resume  Verb = "resume" // resume containers that were paused manually
	Reap    Verb = "reap"   // remove what is left of a task that is not assigned here
)

// Action is one operation that the worker performs on a task.
type Action struct {
	Verb       Verb
	Task       string
	Attempt    int
	Streak     int
	Failures   int
	Containers []string // ids: Kill, Stop, Remove, Limit, Resume, Reap and what Create and Renew remove first
	Name       string   // Renew: the container
	Names      []string // Prepare and Replace: the containers
	Renewals   int      // Renew: see [Container.Renewals]
	Renewal    Renewal  // Renew: for [Memory.NoteRenewal]
	// SkipsPreStart leaves the steps of pre_start out of the attempt.
	SkipsPreStart bool
}

// Input is the state that Next decides on.
type Input struct {
	Node       string
	Assigned   []Assignment // sorted by id
	Containers []Container
	Memory     map[string]Memory
	Settled    bool      // the local replica has caught up; until then nothing is started or reaped
	Now        time.Time // the node's own clock
}

// Output is the result of Next.
type Output struct {
	Actions []Action
	Reports map[string]state.Report // of each assigned task
	Wake    time.Time               // zero = nothing changes with time alone
}

// Reasons that nodes give.
const (
	ReasonRecovered = "task.recovered"
)

// Next returns the actions to perform now and the report of every assigned task.
func Next(in Input) Output {
	out := Output{Reports: make(map[string]state.Report, len(in.Assigned))}
	byTask := map[string][]Container{}
	for _, c := range in.Containers {
		byTask[c.Task] = append(byTask[c.Task], c)
	}
	assigned := map[string]bool{}
	for i := range in.Assigned {
		a := &in.Assigned[i]
		assigned[a.ID] = true
		p := taskPlanner{in: &in, out: &out, a: a, mem: in.Memory[a.ID], all: byTask[a.ID]}
		rep := p.plan()
		rep.Outage = p.trackOutage(&rep)
		p.reportRenewals(&rep)
		if p.isFinalReport(rep.Attempt) && rep.Phase == a.Last.Phase && !rep.Released {
			rep = a.Last // a rewrite, even in other words, would change the time at which the task is shown to have ended
		}
		rep.Node, rep.PreStarted = in.Node, p.preStarted
		out.Reports[a.ID] = rep
	}
	out.reap(in, assigned, byTask)
	return out
}

// wake schedules another call no later than at.
func (out *Output) wake(at time.Time) {
	out.Wake = plan.Earlier(out.Wake, at)
}

// awaitsRetry reports whether a failed action, which may be nil, is too recent to be retried. It then schedules a call.
func (out *Output) awaitsRetry(task string, t *Trouble, now time.Time) bool {
	if t == nil {
		return false
	}
	at := t.At.Add(backoff(task, t.Count, time.Second))
	if now.Before(at) {
		out.wake(at)
	}
	return now.Before(at)
}

// reap removes the containers and network namespaces of tasks that are not assigned to this node. It
// does nothing until the local replica has caught up.
func (out *Output) reap(in Input, assigned map[string]bool, found map[string][]Container) {
	if !in.Settled {
		return
	}
	for _, task := range state.Keys(in.Memory) {
		if in.Memory[task].Network && found[task] == nil {
			found[task] = []Container{}
		}
	}
	for _, task := range state.Keys(found) {
		m := in.Memory[task]
		if assigned[task] || m.Busy || out.awaitsRetry(task, m.Trouble, in.Now) {
			continue
		}
		out.Actions = append(out.Actions, Action{Verb: Reap, Task: task, Containers: ids(found[task])})
	}
}

// PortName returns the key under which an automatically chosen host port is stored.
func PortName(p manifest.Port) string { return fmt.Sprintf("%s/%d", p.Proto(), p.Target) }

// backoff returns the delay before retry n (from 1): base doubled n-1 times and capped. Up to 10% of
// jitter, derived from id, spreads out tasks that failed together.
func backoff(id string, n int, base time.Duration) time.Duration {
	if n <= 0 {
		return 0
	}
	d := BackoffCap
	if n < 20 && base<<(n-1) < BackoffCap && base<<(n-1) > 0 {
		d = base << (n - 1)
	}
	h := fnv.New32a()
	fmt.Fprintf(h, "%s/%d", id, n)
	return d + d/10*time.Duration(h.Sum32()%100)/100
}
