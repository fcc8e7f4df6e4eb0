package state

import (
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Step is the phase of a service's rollout.
type Step string

// The steps of a rollout.
const (
	StepDone       Step = ""           // all tasks are current and healthy
	StepUpdating   Step = "updating"   // tasks are being replaced
	StepMonitoring Step = "monitoring" // all are replaced, the last are watched
	StepPaused     Step = "paused"     // failed or blocked
	StepRollback   Step = "rollback"   // returning to the stable spec
)

// Service is the rollout state of a service, keyed by "stack/service".
type Service struct {
	Target         string            `json:"target"` // spec that its tasks should have
	Revision       manifest.Revision `json:"revision"`
	Stable         string            `json:"stable,omitempty"` // spec of the last successful rollout
	StableRevision manifest.Revision `json:"stableRevision,omitzero"`
	// Kept is the spec of the slots that a partition holds back, or nil.
	Kept    *Kept     `json:"kept,omitempty"`
	Step    Step      `json:"step,omitempty"`
	Started time.Time `json:"started,omitzero"` // log time
	Failed  []string  `json:"failed,omitempty"` // tasks of this rollout that failed, sorted
	// spec that was rolled back from: not tried again until Git changes
	Bad         string            `json:"bad,omitempty"`
	BadRevision manifest.Revision `json:"badRevision,omitzero"`
	Along       bool              `json:"along,omitzero"` // rolled back with another service, and retried with it
	// Aside lists the sorted specs whose tasks receive no traffic during a blue-green rollout.
	Aside []string `json:"aside,omitempty"`
	// Instead is the spec that a job was rolled back from. Its tasks stand in for the target's,
	// because a rollback does not run a job again.
	Instead string    `json:"instead,omitempty"`
	Stage   int       `json:"stage,omitempty"`   // number of finished canary steps
	StageAt time.Time `json:"stageAt,omitzero"`  // log time when the last step finished
	Metrics []Metric  `json:"metrics,omitempty"` // results of the current analysis step
	// Halted is set while a user has paused the rollout. Replacements in progress finish.
	Halted  *Reason `json:"halted,omitempty"`
	Reason  Reason  `json:"reason,omitzero"`
	Restart uint64  `json:"restart,omitempty"` // counts `gitopsctl restart`: tasks of a lower generation are replaced
	// Fresh is Restart after the last `restart --fresh`. Tasks from then on get no files of earlier containers.
	Fresh uint64 `json:"fresh,omitempty" since:"7"`
	// After maps each dependency with restart: true to the newest task generation that has been
	// handled.
	After    map[string]int `json:"after,omitempty"`
	Removing bool           `json:"removing,omitempty"`
	// Hold is set from the start of a [Hold] until the service is back. Format 5.
	Hold HoldPhase `json:"hold,omitempty"`
	// StoppedOn maps the slots that a hold has stopped to the nodes that have their containers' files.
	StoppedOn map[int]string `json:"stoppedOn,omitempty" since:"7"`
	// Watches requests a new decision whenever tasks of other services change.
	Watches bool `json:"watches,omitempty"`
	// generation of the newest task; that of the first is above Retired.Gen
	Gen int `json:"gen,omitempty"`
	// host ports chosen for ports that name none, by "protocol/target"
	Ports map[string]uint16 `json:"ports,omitempty"`
	Ticks *Ticks            `json:"ticks,omitempty"` // nil = it never had a schedule
	Asked *Asked            `json:"asked,omitempty"` // a pending manual run
	Scale *Scale            `json:"scale,omitempty"` // nil unless autoscaled
	// Balanced enables virtual IPs, the routing mesh and Docker's DNS names. It is false for a
	// service deployed before format 5 until an operator enables it.
	Balanced bool `json:"balanced,omitempty"`
	// VIPs maps each network to the service's virtual IP. Format 5.
	VIPs map[string]string `json:"vips,omitempty"`
	// Migrated records that an image other than the stable one has run on local data. Format 5.
	Migrated bool `json:"migrated,omitempty"`
	// BadReason is the failure that caused the rollback from Bad. Format 5.
	BadReason Reason `json:"badReason,omitzero"`
	// Asleep is the target with which the service was scaled to zero for lack of requests. Format 6.
	Asleep string `json:"asleep,omitempty"`

	Baseline *Baseline `json:"baseline,omitempty" since:"7"`
	// Down says why clients cannot reach the service, or one of its ports, although tasks exist.
	Down Reason `json:"down,omitzero" since:"7"`
	// DownSince is the log time from which an unfinished rollout has left it without a ready task.
	DownSince time.Time `json:"downSince,omitzero" since:"7"`
	// Unrotated says why some tasks do not get the current leased credentials or secrets.
	Unrotated Reason `json:"unrotated,omitzero" since:"7"`
	// NamedVIPs are the virtual IPs of its aliases, and those that came with a name from another service.
	NamedVIPs []ClusterIP `json:"namedVIPs,omitempty" since:"9"`
	// Former is an earlier spec from which it still holds [Ties.Keeps].
	Former string `json:"former,omitempty" since:"9"`
	// Withheld lists the generations of the new tasks that get no traffic until they answer; see [Site.IsTrial].
	Withheld []int `json:"withheld,omitempty" since:"10"`
	// AwaitsCaller is set while such a task keeps saying that it is not ready. It may be waiting for a request.
	AwaitsCaller bool `json:"awaitsCaller,omitempty" since:"11"`
	// Probation says whether the last update has worked.
	Probation Probation `json:"probation,omitzero" since:"11"`
	// WaivedCheck is set if the last Deployed version served although the health check of its image failed. It is the
	// latest target that inherits its check.
	WaivedCheck string `json:"waivedCheck,omitempty" since:"12"`
	// AcceptedPorts lists, sorted, the published container ports that a user has declared to be closed on purpose.
	AcceptedPorts []string `json:"acceptedPorts,omitempty" since:"12"`
	// MayMigrate is set if the latest update of a service with sites has access to data, which a new image may migrate.
	MayMigrate bool `json:"mayMigrate,omitempty" since:"12"`
	// SkipsSteps is set if the latest update leaves out the canary or blue-green steps.
	SkipsSteps bool `json:"skipsSteps,omitempty" since:"13"`
	// FormerStable is the stable spec with its earlier secrets, while the tasks that an update leaves waiting get new ones.
	FormerStable string `json:"formerStable,omitempty" since:"13"`
	// Placed is the highest of its current slots that has had a task. Only an autoscaled service with a disruption
	// budget records it.
	Placed int `json:"placed,omitempty" since:"13"`
	// FailedStable is the stable spec with secrets with which one of those tasks has failed. Unrotated says how.
	FailedStable string `json:"failedStable,omitempty" since:"14"`
	// Review is set from an update that skips its steps for new values, until their analysis has passed.
	Review *Review `json:"review,omitempty" since:"14"`
	// LastDownSeconds is how long the latest rollout of Target has left it without a ready task, or zero if unknown.
	LastDownSeconds int `json:"lastDownSeconds,omitempty" since:"14"`
	// Gap is the latest replacement of its last ready task.
	Gap Gap `json:"gap,omitzero" since:"15"`
	// Sharers has the keys of the services that wrote to its data when it left Git, including its own.
	Sharers []string `json:"sharers,omitempty" since:"15"`
	// IsUndone is set while a job runs again because a restore has undone its work. What awaits it stays stopped.
	IsUndone bool `json:"undone,omitempty" since:"15"`
	// HasServed is set once a service that may be a worker has listened on or exposed a port, had a site, or passed the health
	// check of its image. Until then, that check decides nothing.
	HasServed bool `json:"served,omitempty" since:"15"`
	// PreStarted is the latest spec that got past pre_start. Without it, even a rollback runs the steps.
	PreStarted string `json:"preStarted,omitempty" since:"16"`
	// Early has the ports of a task that is still starting.
	Early EarlyPorts `json:"early,omitzero" since:"16"`
	// InterruptedAt is the log time at which a hold stopped it after its part in an unfinished deployment had begun.
	InterruptedAt time.Time `json:"interruptedAt,omitzero" since:"15"`
}

// Review is the analysis of a service that has got new values without its steps. Its lists have the metrics of all steps.
type Review struct {
	Trigger Trigger `json:"trigger,omitzero"`
	// Former and FormerStarted are the service's Target and Started before the update.
	Former        string    `json:"former"`
	FormerStarted time.Time `json:"formerStarted,omitzero"`
	// Stable has the last measurements of Former, as decimal numbers. One that could not be taken is empty.
	Stable  []string  `json:"stable,omitempty"`
	Since   time.Time `json:"since,omitzero"` // log time at which the rollout ended
	Metrics []Metric  `json:"metrics,omitempty"`
}

// Probation follows the crashes of a service during an update, and for some minutes after it. No rollout waits for it.
type Probation struct {
	Worked string    `json:"worked,omitempty"` // the last spec before Stable that worked
	Until  time.Time `json:"until,omitzero"`   // log time until which crashes count against Stable
	// Excused counts the failures of the current tasks that are older than the update, or that a reboot or a dependency explains.
	Excused int    `json:"excused,omitempty"`
	Crashed string `json:"crashed,omitempty"` // the last spec that crashed repeatedly, and so has never worked
	// Tolerated is how often a new task may have crashed, because the same commit had taken a server down.
	Tolerated int `json:"tolerated,omitempty"`
}

// IsAsleep reports whether the service is scaled to zero until its next request. A new target wakes it, so that the
// rollout tries that target.
func (s *Service) IsAsleep() bool { return s.Asleep != "" && s.Asleep == s.Target }

// Kept is a spec, with its revision, on which some slots are held.
type Kept struct {
	Spec     string            `json:"spec"`
	Revision manifest.Revision `json:"revision"`
}

// Replicas returns the replica count of a replicated service, taking autoscaling into account.
func (s *Service) Replicas(spec *manifest.Service) int {
	if s.IsAsleep() {
		return 0
	}
	a := spec.Autoscale
	if a == nil || s.Scale == nil {
		return spec.Replicas
	}
	least, most := a.Bounds()
	return min(max(s.Scale.Count, least), most)
}

// Scale is a service's autoscaling state. It outlives revisions.
type Scale struct {
	Count   int           `json:"count"`
	Reason  Reason        `json:"reason,omitzero"`   // of the last change
	Changes []ScaleChange `json:"changes,omitempty"` // recent changes for rate limits, oldest first
	Trouble *Reason       `json:"trouble,omitempty"` // set while a metric cannot be measured
}

// ScaleChange is a change of the number of tasks.
type ScaleChange struct {
	At time.Time `json:"at"` // log time
	By int       `json:"by"`
}

// Ticks is the progress of a schedule, in wall time. Each tick is handled once, by the write that
// runs or skips it.
type Ticks struct {
	Of    string    `json:"of,omitempty"`  // time zone and cron line; empty while suspended
	Until time.Time `json:"until"`         // ticks up to this time are handled
	Next  time.Time `json:"next,omitzero"` // the first tick after that; zero = none comes
}

// Asked is a manual request to run a job.
type Asked struct {
	Request string `json:"request"` // the id of the operation
	Why     Reason `json:"why"`
}

// Metric counts the measurements of one analysis metric.
type Metric struct {
	Succeeded    int       `json:"succeeded,omitempty"`
	Failed       int       `json:"failed,omitempty"`
	Inconclusive int       `json:"inconclusive,omitempty"`
	Errors       int       `json:"errors,omitempty"` // consecutive measurement errors
	Last         string    `json:"last,omitempty"`   // describes the last measurement
	At           time.Time `json:"at,omitzero"`      // of the last one: log time
	// Sparse counts the consecutive intervals that ended with too few requests, which are carried over.
	Sparse int `json:"sparse,omitempty" since:"10"`
	// IsFailing is set if the new version has failed too many of those requests.
	IsFailing bool `json:"failing,omitempty" since:"10"`
}

// Retired prevents the reuse of task IDs when a deleted service is created again. Its key is
// [RetiredKey].
type Retired struct {
	Gen int `json:"gen"` // the highest generation of their tasks
}

// RetiredKey is the key of the one Retired object.
const RetiredKey = "services"

// ServiceKey is the key of a service.
func ServiceKey(stack, service string) string { return stack + "/" + service }
