package state

import (
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Desired is what a node is told to do with a task.
type Desired string

// The desired states. They only move down this list.
const (
	DesiredReady Desired = "ready" // pull and create, but do not start
	DesiredRun   Desired = "run"
	DesiredStop  Desired = "stop" // remove from DNS and ports, then stop and delete
)

// Task is one instance of a service on a node, by its id.
type Task struct {
	ID       string            `json:"id"` // stack/service.slot.generation
	Stack    string            `json:"stack"`
	Service  string            `json:"service"`
	Slot     int               `json:"slot"`
	Gen      int               `json:"gen"`
	Node     string            `json:"node"`
	Spec     string            `json:"spec"`     // hash of its Spec
	Revision manifest.Revision `json:"revision"` // the accepted revision that requested it
	Restart  uint64            `json:"restart,omitempty"`
	Desired  Desired           `json:"desired"`
	Images   map[string]string `json:"images,omitempty"` // digests known at creation, by container
	Addrs    map[string]string `json:"addrs,omitempty"`  // network -> address
	Ports    map[string]uint16 `json:"ports,omitempty"`  // the dynamic ones, by name; format 6
	Made     time.Time         `json:"made"`             // log time
	Done     time.Time         `json:"done,omitzero"`    // log time when it was first ready
	Why      Reason            `json:"why"`              // why it was created
	StopWhy  Reason            `json:"stopWhy,omitzero"`

	Tick    time.Time `json:"tick,omitzero"`     // wall time of the schedule's tick
	Request string    `json:"request,omitempty"` // request ID of a manual run
	// End cancels a job's run. Unlike a stopped task, it keeps its log and counts as failed.
	End   Reason    `json:"end,omitzero"`
	Ended time.Time `json:"ended,omitzero"` // log time when a job's task finished and freed its resources

	// Credentials is a log index whose leased credentials the task has at least, or 0 if it uses none.
	Credentials uint64 `json:"credentials,omitempty" since:"7"`
	// AwaitsImage is set while a rollout waits for the task's image. Made is reset when that ends.
	AwaitsImage bool `json:"awaitsImage,omitempty" since:"8"`
	// MayStartEmpty records the approval of an image that does not find the data of the previous one.
	MayStartEmpty bool `json:"mayStartEmpty,omitempty" since:"8"`
	// Hostname is the slot's entry in [Hostnames]. That of the spec takes precedence.
	Hostname string `json:"hostname,omitempty" since:"9"`
	// Release has the declarations of a one-off task, whose derived spec is in no release.
	Release string `json:"release,omitempty" since:"10"`
	// IsAuthorized lets the node start a prepared task without a further entry, once the others of its slot are gone.
	IsAuthorized bool `json:"authorized,omitempty" since:"12"`
	// Backup is the [Hold.Backup] for which the task's predecessor was stopped. A node that has no leader abandons that
	// backup before it starts the task.
	Backup string `json:"backup,omitempty" since:"12"`
	// SkipsPreStart is set if the steps of pre_start have run for an earlier task.
	SkipsPreStart bool `json:"skipsPreStart,omitempty" since:"16"`
	// AwaitedPorts are those that its predecessor had open. A task that moves is not ready before it listens on them.
	AwaitedPorts []string `json:"awaitedPorts,omitempty" since:"16"`

	// Renewals has the containers that an update has replaced while the task kept running, by name.
	Renewals map[string]Renewal `json:"renewals,omitempty" since:"16"`
	// Renewing names those of the latest update, which has also reset Made. RenewedIn is the start of its deployment.
	Renewing  []string  `json:"renewing,omitempty" since:"16"`
	RenewedIn time.Time `json:"renewedIn,omitzero" since:"16"`
	// StopsRenewing keeps them stopped, because their data is being restored.
	StopsRenewing bool `json:"stopsRenewing,omitempty" since:"16"`
}

// ReleaseOfTask is [View.ReleaseOf] for a task of the stack, which may name its own release.
func (v *View) ReleaseOfTask(st *Stack, t *Task) *Release {
	if r := v.Releases.Ref(t.Release); r != nil {
		return &r.Value
	}
	return v.ReleaseOf(st, t.Service, t.Spec)
}

// TaskID derives the id of a task.
func TaskID(stack, service string, slot, gen int) string {
	return stack + "/" + service + "." + strconv.Itoa(slot) + "." + strconv.Itoa(gen)
}

// IsTaskID reports whether an id has the form of [TaskID].
func IsTaskID(id string) bool {
	stack, rest, _ := strings.Cut(id, "/")
	parts := strings.Split(rest, ".")
	n := len(parts)
	return stack != "" && !strings.Contains(rest, "/") && n > 2 && parts[0] != "" && isNumber(parts[n-1]) &&
		isNumber(parts[n-2])
}

func isNumber(s string) bool { return s != "" && strings.Trim(s, "0123456789") == "" }

// Key returns the key of the task's service.
func (t Task) Key() string { return ServiceKey(t.Stack, t.Service) }

// SlotKey names a slot of a service, whose key is given.
func SlotKey(service string, slot int) string { return service + "." + strconv.Itoa(slot) }

// IsTaskOf reports whether a task ID belongs to a service key. Names may contain dots:
// `shop/api.v2.1.1` does not belong to `shop/api`.
func IsTaskOf(id, service string) bool { return hasNumberedSuffix(id, service, 2) }

// hasNumberedSuffix reports whether id is key followed by that many dot-separated parts.
func hasNumberedSuffix(id, key string, numbers int) bool {
	rest, ok := strings.CutPrefix(id, key)
	return ok && strings.HasPrefix(rest, ".") && strings.Count(rest, ".") == numbers
}

// Phase is a task's lifecycle stage. It only moves forward within an attempt.
type Phase string

// The phases of a task, in order.
const (
	PhasePending  Phase = "" // not reported yet
	PhasePulling  Phase = "pulling"
	PhaseCreated  Phase = "created" // could start at once
	PhaseWaiting  Phase = "waiting" // for a dependency, or for its restart
	PhaseRunning  Phase = "running"
	PhaseStopping Phase = "stopping"
	PhaseComplete Phase = "complete" // exited with code 0 and is not restarted
	PhaseFailed   Phase = "failed"   // ended, and will not be started again
	PhaseGone     Phase = "gone"     // stopped and removed: nothing of it is left on the node
	PhaseUnknown  Phase = "unknown"  // its node is lost; used in status, never in reports
)

// Health is what is known of a running task's health.
type Health string

// The health states. A task without a check is healthy as soon as it runs.
const (
	HealthUnknown   Health = ""
	HealthStarting  Health = "starting"
	HealthHealthy   Health = "healthy"
	HealthUnhealthy Health = "unhealthy"
	HealthUnready   Health = "unready" // healthy, but failing its readiness probe
)

// Report is a node's report on a task, keyed by task ID. Only that node writes it, and only on
// change.
type Report struct {
	Node     string            `json:"node"`
	Phase    Phase             `json:"phase,omitempty"`
	Attempt  int               `json:"attempt,omitempty"` // from 1: starts of the main container
	Health   Health            `json:"health,omitempty"`
	ExitCode int               `json:"exitCode,omitempty"` // of the last exit
	Reason   Reason            `json:"reason,omitzero"`    // why it is not running or not healthy
	Ended    Reason            `json:"ended,omitzero"`     // how the attempt before this one ended
	Failures int               `json:"failures,omitempty"` // failed attempts since the task was created
	Images   map[string]string `json:"images,omitempty"`   // container -> digest that it was created from
	Drift    []Drift           `json:"drift,omitempty"`    // found now and not healed
	Retry    bool              `json:"retry,omitempty"`    // the node will retry
	// Volumes maps a container to the clean, sorted paths that its image declares as VOLUME.
	// Containers without any are omitted. Format 5.
	Volumes map[string][]string `json:"volumes,omitempty"`
	// Exposed maps a container to the ports that its image declares with EXPOSE. Format 5.
	Exposed map[string][]string `json:"exposed,omitempty"`
	// StartedUnix is when the main container last started, in seconds on the node's clock. Format 5.
	StartedUnix int64 `json:"startedUnix,omitempty"`
	// Spec is the task's spec that the node has applied last. Format 6.
	Spec string `json:"spec,omitempty"`
	// Stopped lists the joined services that Reason reports as stopped on request; see [Report.HasStopped].
	Stopped []string `json:"stopped,omitempty" since:"7"`
	// Sockets is nil unless the task runs and its node follows them.
	Sockets *Sockets `json:"sockets,omitempty" since:"7"`
	// Unpublished says why a host port of a running task does not lead to its service.
	Unpublished Reason `json:"unpublished,omitzero" since:"8"`
	// MemoryKills counts the processes that were killed for lack of memory while the attempt kept running. It returns
	// to zero some minutes after the last one.
	MemoryKills int `json:"memoryKills,omitempty" since:"7"`
	// Credentials overrides [Task.Credentials] once a restart or a rewritten template has brought newer ones.
	Credentials uint64 `json:"credentials,omitempty" since:"7"`
	// Released is set once the node has removed the containers and network of a finished scheduled run.
	Released bool `json:"released,omitempty" since:"8"`
	// RestartUnix is when a delayed restart is due, in seconds on the node's clock.
	RestartUnix int64 `json:"restartUnix,omitempty" since:"14"`
	// Warning is a problem of a running task that does not affect its health.
	Warning Reason `json:"warning,omitzero" since:"14"`
	// Outage is the latest period in which the task did not serve.
	Outage Outage `json:"outage,omitzero" since:"14"`
	// PassesImageCheck tells a task that passes the health check of its image from one that has no check.
	PassesImageCheck bool `json:"passesImageCheck,omitempty" since:"15"`
	// PreStarted is set once the task has steps of pre_start behind it, so that no later attempt runs them.
	PreStarted bool `json:"preStarted,omitempty" since:"16"`
	// CopyTime is how long the task has waited for a checkpoint that was advancing. It counts toward no deadline.
	CopyTime manifest.Duration `json:"copyTime,omitzero" since:"16"`
	// HasUsedDatabase is set once the task's new image has had a reply from the port of a database that no checkpoint has.
	HasUsedDatabase bool `json:"usedDatabase,omitempty" since:"16"`
	// Keeps is the traffic that a stopping task takes while no other one serves.
	Keeps Traffic `json:"keeps,omitempty" since:"16"`
	// Renewed has the containers of [Task.Renewals].
	Renewed map[string]Renewed `json:"renewed,omitempty" since:"16"`
}

// Outage spans the failures of a task that follow each other closely. Its times are seconds on the node's clock.
type Outage struct {
	BeganUnix int64 `json:"beganUnix" since:"14"`           // the first failure
	EndedUnix int64 `json:"endedUnix,omitempty" since:"14"` // when it served again; zero until then
	// LatestUnix is the last failure after which it had served, if that is not the first.
	LatestUnix int64 `json:"latestUnix,omitempty" since:"15"`
	// Margin is how much earlier it may have begun, because a health check must fail several times.
	Margin manifest.Duration `json:"margin,omitzero" since:"14"`
	// Routine marks the restart of a program that has done its work and exited with code 0, while nothing has failed.
	Routine bool `json:"routine,omitempty" since:"14"`
}

// Running reports whether the task's containers run.
func (r Report) Running() bool { return r.Phase == PhaseRunning }

// Ready reports whether the task is running and healthy, or has completed.
func (r Report) Ready() bool {
	return r.Phase == PhaseRunning && r.Health == HealthHealthy || r.Phase == PhaseComplete
}

// Restarts counts the restarts of the task, and of those containers that failed and restarted alone.
func (r Report) Restarts() int {
	if r.Running() {
		return max(r.Attempt-1, r.Failures)
	}
	return max(r.Attempt-1, r.Failures-1, 0)
}

// HasFinished reports whether the task completed or failed for good.
func (r Report) HasFinished() bool { return r.Phase == PhaseComplete || r.Phase == PhaseFailed }

// HasEnded reports whether the task will never run again: it has finished, or its node has removed it.
func (r Report) HasEnded() bool { return r.HasFinished() || r.Phase == PhaseGone }

// Drift is one difference between a running task and its spec.
type Drift struct {
	Kind string    `json:"kind"` // missing, extra, stopped, paused, limits, image, stranger
	Path string    `json:"path,omitempty"`
	Want string    `json:"want,omitempty"`
	Have string    `json:"have,omitempty"`
	Time time.Time `json:"time,omitzero"` // when it was first seen, log time
}

// OneOffID returns the ID of the task that a request creates.
func OneOffID(stack, request string) string {
	return TaskID(stack, "run-"+manifest.Hash(request)[:8], 1, 1)
}
