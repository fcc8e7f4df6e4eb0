package state

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Object is one of the kinds of objects that tables hold.
type Object interface {
	Cluster | Node | Source | Stack | Release | Spec | Service | Retired | Task | Report | Volume | Network | Image | Secret | Event | Token | Removed | Access
	table() string
}

func (Cluster) table() string { return "clusters" }
func (Node) table() string    { return "nodes" }
func (Source) table() string  { return "sources" }
func (Stack) table() string   { return "stacks" }
func (Release) table() string { return "releases" }
func (Spec) table() string    { return "specs" }
func (Service) table() string { return "services" }
func (Retired) table() string { return "retired" }
func (Task) table() string    { return "tasks" }
func (Report) table() string  { return "reports" }
func (Volume) table() string  { return "volumes" }
func (Network) table() string { return "networks" }
func (Image) table() string   { return "images" }
func (Secret) table() string  { return "secrets" }
func (Event) table() string   { return "events" }
func (Token) table() string   { return "tokens" }
func (Removed) table() string { return "removed" }
func (Access) table() string  { return "access" }

var tables = map[string]ops{
	"clusters": opsOf(func(v *View) *Table[Cluster] { return &v.Clusters }),
	"nodes":    opsOf(func(v *View) *Table[Node] { return &v.Nodes }),
	"sources":  opsOf(func(v *View) *Table[Source] { return &v.Sources }),
	"stacks":   opsOf(func(v *View) *Table[Stack] { return &v.Stacks }),
	"releases": opsOf(func(v *View) *Table[Release] { return &v.Releases }),
	"specs":    opsOf(func(v *View) *Table[Spec] { return &v.Specs }),
	"services": opsOf(func(v *View) *Table[Service] { return &v.Services }),
	"retired":  opsOf(func(v *View) *Table[Retired] { return &v.Retired }),
	"tasks":    opsOf(func(v *View) *Table[Task] { return &v.Tasks }),
	"reports":  opsOf(func(v *View) *Table[Report] { return &v.Reports }),
	"volumes":  opsOf(func(v *View) *Table[Volume] { return &v.Volumes }),
	"networks": opsOf(func(v *View) *Table[Network] { return &v.Networks }),
	"images":   opsOf(func(v *View) *Table[Image] { return &v.Images }),
	"secrets":  opsOf(func(v *View) *Table[Secret] { return &v.Secrets }),
	"events":   opsOf(func(v *View) *Table[Event] { return &v.Events }),
	"tokens":   opsOf(func(v *View) *Table[Token] { return &v.Tokens }),
	"removed":  opsOf(func(v *View) *Table[Removed] { return &v.Removed }),
	"access":   opsOf(func(v *View) *Table[Access] { return &v.Access }),
}

var tableNames = slices.Sorted(maps.Keys(tables))

// Reason says why something is as it is: an id that `gitopsctl explain` knows, and a sentence with the names and numbers of the case.
type Reason struct {
	ID      string `json:"id"`
	Message string `json:"message"`
}

func (r Reason) String() string {
	if r.ID == "" {
		return r.Message
	}
	return r.ID + ": " + r.Message
}

// Count is a number of things as a sentence of a reason has it: "1 task", "2 tasks".
func Count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return strconv.Itoa(n) + " " + what + "s"
}

// Cluster is the one object that says which cluster this log is of. Its key is "cluster".
type Cluster struct {
	ID   string   `json:"id"`
	Name string   `json:"name,omitempty"`
	Pool []string `json:"pool"` // CIDRs that node blocks are cut from
	// Roots are the certificates that its nodes trust, in PEM form. They change only together with the secret that holds the key of the newest.
	Roots string `json:"roots,omitempty"`
	// Overlay is how tasks on different nodes reach each other, for people: all nodes must have the same.
	Overlay string `json:"overlay,omitempty"`
	// OverlayKeys counts how often all nodes were told to make new keys for it.
	OverlayKeys uint64 `json:"overlayKeys,omitempty"`
	// VIPRange is the CIDR for new virtual IPs. Empty selects the default. Format 5.
	VIPRange string `json:"vipRange,omitempty"`
}

// Role is what a node was declared to be when it joined, never what raft makes of it at the moment.
type Role string

// The roles of a node. The zero value is a server's: of a log that knew one node only.
const (
	RoleServer Role = "server" // may vote; Swarm's manager
	RoleWorker Role = "worker"
)

// Availability is what people allow the scheduler to do with a node, as in Swarm.
type Availability string

// The availabilities of a node.
const (
	Active  Availability = ""
	Paused  Availability = "pause" // no new task; those that run stay
	Drained Availability = "drain" // no task: those that can run elsewhere move
)

// Node is a machine that runs the agent, by its id. Its raft address is not here: it may change, the id does not.
type Node struct {
	Name     string `json:"name"`
	Hostname string `json:"hostname,omitempty"` // empty = Name
	Addr     string `json:"addr,omitempty"`     // IP address that other nodes reach it at; empty while it is alone
	Port     string `json:"port,omitempty"`     // host:port where its part of the cluster answers, as raft and the API; empty while it is alone
	Gossip   string `json:"gossip,omitempty"`   // IP:port of its gossip; the same
	Overlay  string `json:"overlay,omitempty"`  // its public key in the overlay
	// OverlayKeys is the Cluster's count that this key was made at.
	OverlayKeys uint64            `json:"overlayKeys,omitempty"`
	Role        Role              `json:"role,omitempty"`
	Block       string            `json:"block"` // CIDR that the subnets of its networks are cut from
	Labels      map[string]string `json:"labels,omitempty"`
	// EngineLabels are those that the machine itself tells of, in its configuration.
	EngineLabels map[string]string `json:"engineLabels,omitempty"`
	// Generic are resources that are counted, by kind, as GPUs.
	Generic      map[string]int64 `json:"generic,omitempty"`
	Availability Availability     `json:"availability,omitempty"`
	Platform     string           `json:"platform"` // os/arch
	CPU          manifest.CPU     `json:"cpu"`
	Memory       manifest.Bytes   `json:"memory"`
	DataRoot     string           `json:"dataRoot"`
	Version      string           `json:"version,omitempty"`
	Format       int              `json:"format,omitempty"`  // the newest of the log that its build reads; 0 = 1
	SealKey      string           `json:"sealKey,omitempty"` // public key that secrets for this node are sealed to
	Boot         string           `json:"boot,omitempty"`    // the kernel's id of the machine's present boot
	// Booted is the log time at which that boot was first told of. What the node reported to run before it does not run any more.
	Booted time.Time `json:"booted,omitzero"`
	// Incarnation counts the starts of its agent. Gossip tells two of them apart by it.
	Incarnation uint64 `json:"incarnation,omitempty"`
	// Stuck is why it can't do what the log says, as a full disk or a containerd that is dead: what it runs runs on, and it gets nothing new. Empty = it can. The node itself
	// says it, or the leader of one that the log does not reach.
	Stuck       string       `json:"stuck,omitempty"`
	Certificate *Certificate `json:"certificate,omitempty"` // nil while it is alone
	Gone        *Gone        `json:"gone,omitempty"`        // nil = gossip hears it
	// Restricted marks a worker that may only report on its own tasks and read status. Format 5.
	Restricted bool `json:"restricted,omitempty"`
	// Unreachable lists the IDs of the nodes that this node cannot reach over the overlay, sorted. Format 5.
	Unreachable []string `json:"unreachable,omitempty"`
}

// Joining says whether the node was let in, and has not told of itself with the log in its hands yet.
func (n Node) Joining() bool { return n.Port != "" && n.Incarnation == 0 }

// Certificate is what is known of a node's present certificate.
type Certificate struct {
	Root string    `json:"root"` // fingerprint of the root that signed it
	Ends time.Time `json:"ends"` // wall time
}

// Gone says that a node is not heard any more. What it runs may run on: it is cut off, or dead.
type Gone struct {
	Since       time.Time `json:"since"` // log time
	Incarnation uint64    `json:"incarnation"`
	// Held says that it went with many others at once, as when a switch fails. What it ran is not replaced before a person confirms that it is gone.
	Held bool `json:"held,omitempty"`
	// Confirmed says that a person did so: it is not held again.
	Confirmed bool `json:"confirmed,omitempty"`
}

// Source is a Git repository that the cluster follows, by name.
type Source struct {
	Name     string            `json:"name"`
	URL      string            `json:"url"` // without credentials
	Branch   string            `json:"branch,omitempty"`
	Tag      string            `json:"tag,omitempty"`
	Path     string            `json:"path,omitempty"`
	Interval manifest.Duration `json:"interval"`
	Verify   string            `json:"verify,omitempty"`  // "", ssh or gpg
	Signers  string            `json:"signers,omitempty"` // allowed signers or an armored key ring: public
	Known    string            `json:"knownHosts,omitempty"`
	Auth     string            `json:"auth,omitempty"` // name of the Secret with the credentials
	Yes      bool              `json:"yes,omitempty"`  // the first revision needs no approval
	// Policy says that it holds no stacks but the policy that judges those of all other sources. There is one such source at most.
	Policy     bool   `json:"policy,omitempty"`
	PolicyHash string `json:"policyHash,omitempty"` // of the policy that Accepted made, as verdicts name it

	Seen     manifest.Revision `json:"seen,omitzero"`      // newest tip that was fetched and judged
	Accepted manifest.Revision `json:"accepted,omitzero"`  // newest one that the stacks follow
	Approved string            `json:"approved,omitempty"` // commit that a person approved
	// PruneVolumes is what Accepted says of the volumes of what is pruned, where the stack has no word of its own.
	PruneVolumes bool               `json:"pruneVolumes,omitempty"`
	Waiting      []Reason           `json:"waiting,omitempty"` // why Seen is not Accepted
	Trouble      *Reason            `json:"trouble,omitempty"` // the last fetch failed
	Removing     bool               `json:"removing,omitempty"`
	Problems     []manifest.Problem `json:"problems,omitempty"` // of the revision as a whole
}

// Decision is what became of what a revision asks of a stack.
type Decision string

// The decisions.
const (
	DecisionAccepted Decision = "accepted"
	DecisionBlocked  Decision = "blocked" // policy, signature, prune budget, approval
	DecisionFailed   Decision = "failed"  // does not render
)

// Wanted is what the newest judged revision asks of a stack, and what was said to that.
type Wanted struct {
	Revision manifest.Revision  `json:"revision"`
	Release  string             `json:"release,omitempty"` // empty when it does not render, or is to be removed
	Decision Decision           `json:"decision"`
	Reasons  []Reason           `json:"reasons,omitempty"`
	Problems []manifest.Problem `json:"problems,omitempty"` // notices, warnings and errors, bounded
	Verdict  Verdict            `json:"verdict,omitzero"`
}

// Removal says whether the revision does not name the stack, which is removed once it may follow that.
func (w Wanted) Removal() bool { return w.Decision == DecisionAccepted && w.Release == "" }

// Approval is what [Stack].Approved has when a person lets the stack follow this: the release, or the commit that removes it.
func (w Wanted) Approval() string {
	if w.Removal() {
		return w.Revision.Commit
	}
	return w.Release
}

// Verdict is what policy said of a stack, and how long that holds.
type Verdict struct {
	Policy string    `json:"policy,omitempty"` // hash of the policy that was asked
	Deny   bool      `json:"deny,omitempty"`
	Until  time.Time `json:"until,omitzero"` // when an exemption that was used ends
}

// Applied is a release that a stack was told to be.
type Applied struct {
	Revision manifest.Revision `json:"revision"`
	Release  string            `json:"release"`
}

// Stack is a Compose project of the cluster, by name.
type Stack struct {
	Name      string    `json:"name"`
	Source    string    `json:"source"`
	Dir       string    `json:"dir,omitempty"`
	Wanted    Wanted    `json:"wanted"`
	Applied   *Applied  `json:"applied,omitempty"`   // what it should be now
	Stable    *Applied  `json:"stable,omitempty"`    // the newest one that became Ready
	Outcome   Outcome   `json:"outcome,omitzero"`    // of Applied
	History   []Outcome `json:"history,omitempty"`   // earlier ones, newest first
	Waits     *Reason   `json:"waits,omitempty"`     // why it does not follow Wanted yet, where that is for a person's word or for a time
	Approved  string    `json:"approved,omitempty"`  // what a person lets it follow, whatever it waits for: see Wanted.Approval
	Suspended *Reason   `json:"suspended,omitempty"` // a person said so
	Pinned    *Reason   `json:"pinned,omitempty"`    // a person rolled back; Git is followed again after unpin
	Removing  bool      `json:"removing,omitempty"`  // Git no longer names it
	// WithVolumes says of one that is being removed that its volumes go with it.
	WithVolumes bool    `json:"withVolumes,omitempty"`
	Back        *Reason `json:"back,omitempty"`   // one service failed and the stack asks to go back as a whole
	Banned      *Reason `json:"banned,omitempty"` // policy denies Stable today: nothing may be rolled back to it
	// Unlisted marks a stack that is no longer in Git but keeps running. Format 5.
	Unlisted bool `json:"unlisted,omitempty"`
	// Successors lists the undeployable stacks that may be this stack under a new name. Its
	// removal waits for them. Format 5.
	Successors []string `json:"successors,omitempty"`
}

// KeepHistory is the number of earlier outcomes that a stack remembers.
const KeepHistory = 20

// KeepFailures is for how many of the newest failures in the history of a stack the node of the task that failed keeps its log.
const KeepFailures = 3

// OutcomeKind is what became of a revision in a stack.
type OutcomeKind string

// The outcomes. An empty one means that the rollout goes on.
const (
	Deployed   OutcomeKind = "Deployed"
	RolledBack OutcomeKind = "RolledBack"
	Superseded OutcomeKind = "Superseded"
	Aborted    OutcomeKind = "Aborted"
	Stalled    OutcomeKind = "Stalled"
)

// Outcome tells the truth about a revision in a stack.
type Outcome struct {
	Revision manifest.Revision `json:"revision"`
	Release  string            `json:"release,omitempty"`
	Kind     OutcomeKind       `json:"kind,omitempty"`
	Reason   Reason            `json:"reason,omitzero"`
	To       manifest.Revision `json:"to,omitzero"` // RolledBack: to which
	Started  time.Time         `json:"started"`     // log time
	Ended    time.Time         `json:"ended,omitzero"`
}

// Release is a rendered stack, by its hash: the stack without its services, and the hash of each service's Spec.
type Release struct {
	Stack    manifest.Stack    `json:"stack"`
	Services map[string]string `json:"services"`
}

// Names lists the services of the release, sorted.
func (r Release) Names() []string { return Keys(r.Services) }

// Spec is a rendered service, by its hash.
type Spec struct {
	Service manifest.Service `json:"service"`
	// Platforms are those that its images run on, as os/arch, sorted. Empty = not known: it was not asked for, since all nodes had one platform, or nobody could tell.
	Platforms []string `json:"platforms,omitempty"`
}

// Step is where the rollout of a service is.
type Step string

// The steps of a rollout.
const (
	StepDone       Step = ""           // every task is of the target and healthy
	StepUpdating   Step = "updating"   // tasks are being replaced
	StepMonitoring Step = "monitoring" // all are replaced, the last are watched
	StepPaused     Step = "paused"     // too many failed; a person or a new revision must act
	StepRollback   Step = "rollback"   // going back to the stable spec
)

// Service is where a service stands between two specs, by "stack/service".
type Service struct {
	Target         string            `json:"target"` // spec that its tasks should have
	Revision       manifest.Revision `json:"revision"`
	Stable         string            `json:"stable,omitempty"` // spec of the last rollout that ended well
	StableRevision manifest.Revision `json:"stableRevision,omitzero"`
	// Kept is what the slots have that the partition of the stable spec keeps from it, and what they get when their tasks are lost; nil = all slots have the stable spec.
	Kept        *Kept             `json:"kept,omitempty"`
	Step        Step              `json:"step,omitempty"`
	Started     time.Time         `json:"started,omitzero"` // log time
	Failed      []string          `json:"failed,omitempty"` // tasks of this rollout that failed, sorted
	Bad         string            `json:"bad,omitempty"`    // spec that was rolled back from: not tried again until Git changes
	BadRevision manifest.Revision `json:"badRevision,omitzero"`
	Along       bool              `json:"along,omitzero"` // it went back because of another service, and is tried again once that is not bad any more
	// Aside are the specs whose tasks run, and no name or port leads to them: the new one of a blue-green rollout before it switches, the old ones after that. Sorted.
	Aside []string `json:"aside,omitempty"`
	// Instead is the spec that a job went back from. Its tasks stay, and stand for those of the target, which did their work before: to go back runs no job again.
	Instead string    `json:"instead,omitempty"`
	Stage   int       `json:"stage,omitempty"`   // steps of the target's canary that are over
	StageAt time.Time `json:"stageAt,omitzero"`  // when the last of them was: log time
	Metrics []Metric  `json:"metrics,omitempty"` // of the step that it is in, where that is an analysis, in its order
	// Halted says why a person paused its rollout: what was begun is ended, and no other task is replaced; nil = it goes on.
	Halted  *Reason `json:"halted,omitempty"`
	Reason  Reason  `json:"reason,omitzero"`
	Restart uint64  `json:"restart,omitempty"` // counts `gitopsctl restart`: tasks of a lower generation are replaced
	// After has the services whose rollouts restart this one (depends_on with restart), each with the generation of the newest task that this one was restarted for.
	After    map[string]int `json:"after,omitempty"`
	Removing bool           `json:"removing,omitempty"`
	// Watches says that it has to be decided again when tasks of other services change: it may be rebalanced, or a task of it waits for others to leave its node.
	Watches bool              `json:"watches,omitempty"`
	Gen     int               `json:"gen,omitempty"`   // generation of the newest task; that of the first is above Retired.Gen
	Ports   map[string]uint16 `json:"ports,omitempty"` // host ports chosen for ports that name none, by "protocol/target"
	Ticks   *Ticks            `json:"ticks,omitempty"` // nil = it never had a schedule
	Asked   *Asked            `json:"asked,omitempty"` // a run that a person asked for, and that did not begin yet
	Scale   *Scale            `json:"scale,omitempty"` // nil = its number of tasks is that of its spec
	// Balanced enables virtual IPs, the routing mesh and Docker's DNS names. It is false for a
	// service deployed before format 5 until an operator enables it.
	Balanced bool `json:"balanced,omitempty"`
	// VIPs maps each network to the service's virtual IP. Format 5.
	VIPs map[string]string `json:"vips,omitempty"`
	// Migrated records that an image other than the stable one has run on local data. Format 5.
	Migrated bool `json:"migrated,omitempty"`
	// BadReason is the failure that caused the rollback from Bad. Format 5.
	BadReason Reason `json:"badReason,omitzero"`
}

// Equal says whether two are the same. Each service is compared whenever it is decided: with [reflect.DeepEqual] that was a tenth of the whole decision.
func (s *Service) Equal(o *Service) bool {
	return s.Target == o.Target && s.Revision == o.Revision && s.Stable == o.Stable && s.StableRevision == o.StableRevision && same(s.Kept, o.Kept) && s.Step == o.Step &&
		s.Started.Equal(o.Started) && slices.Equal(s.Failed, o.Failed) && s.Bad == o.Bad && s.BadRevision == o.BadRevision && s.Along == o.Along &&
		slices.Equal(s.Aside, o.Aside) && s.Instead == o.Instead && s.Stage == o.Stage && s.StageAt.Equal(o.StageAt) &&
		(len(s.Metrics)+len(o.Metrics) == 0 || reflect.DeepEqual(s.Metrics, o.Metrics)) && same(s.Halted, o.Halted) && s.Reason == o.Reason &&
		s.Restart == o.Restart && maps.Equal(s.After, o.After) && s.Removing == o.Removing && s.Watches == o.Watches && s.Gen == o.Gen &&
		maps.Equal(s.Ports, o.Ports) && same(s.Ticks, o.Ticks) && same(s.Asked, o.Asked) && same(s.Scale, o.Scale) &&
		s.Balanced == o.Balanced && maps.Equal(s.VIPs, o.VIPs) && s.Migrated == o.Migrated && s.BadReason == o.BadReason
}

// Kept is a spec that slots keep while others get the target, with the revision that it is of.
type Kept struct {
	Spec     string            `json:"spec"`
	Revision manifest.Revision `json:"revision"`
}

func same[T any](a, b *T) bool { return a == b || reflect.DeepEqual(a, b) }

// Replicas is the number of tasks that the service should have by a spec of it, where that is not one on each node.
func (s *Service) Replicas(spec *manifest.Service) int {
	a := spec.Autoscale
	if a == nil || s.Scale == nil {
		return spec.Replicas
	}
	least, most := a.Bounds()
	return min(max(s.Scale.Count, least), most)
}

// Scale is what autoscaling made of the number of a service's tasks. It outlives revisions.
type Scale struct {
	Count   int           `json:"count"`
	Reason  Reason        `json:"reason,omitzero"`   // of the last change
	Changes []ScaleChange `json:"changes,omitempty"` // those that the next one is limited by, oldest first
	Trouble *Reason       `json:"trouble,omitempty"` // why the number stays as it is, although it might have to change: something can't be measured
}

// ScaleChange is a change of the number of tasks.
type ScaleChange struct {
	At time.Time `json:"at"` // log time
	By int       `json:"by"`
}

// Ticks says how far the schedule of a service has come. Its times are wall times. Each tick is dealt with once: by the write that makes its task, or that passes it over.
type Ticks struct {
	Of    string    `json:"of,omitempty"`  // the time zone and the line that it is about; empty = it makes no runs for now
	Until time.Time `json:"until"`         // no tick up to this moment makes a run any more
	Next  time.Time `json:"next,omitzero"` // the first tick after that; zero = none comes
}

// Asked is a run that a person asked for.
type Asked struct {
	Request string `json:"request"` // the id of the operation
	Why     Reason `json:"why"`
}

// Metric is what came of measuring something in the step of a rollout. The counts are of measurements.
type Metric struct {
	Succeeded    int       `json:"succeeded,omitempty"`
	Failed       int       `json:"failed,omitempty"`
	Inconclusive int       `json:"inconclusive,omitempty"`
	Errors       int       `json:"errors,omitempty"` // one after the other, that could not be made
	Last         string    `json:"last,omitempty"`   // what the last one found
	At           time.Time `json:"at,omitzero"`      // of the last one: log time
}

// Retired is what has to be known of all services that are gone, so that no task gets the id of one of theirs when one of that name comes back. Its key is RetiredKey;
// it is not there before the first service went.
type Retired struct {
	Gen int `json:"gen"` // the highest generation of their tasks
}

// RetiredKey is the key of the one Retired object.
const RetiredKey = "services"

// ServiceKey is the key of a service.
func ServiceKey(stack, service string) string { return stack + "/" + service }

// Desired is what a node is told to do with a task.
type Desired string

// The desired states. They only move down this list.
const (
	DesiredReady Desired = "ready" // pull and create, do not start: the old task stops only when the new one could
	DesiredRun   Desired = "run"
	DesiredStop  Desired = "stop" // out of names and ports, then stop and remove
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
	Revision manifest.Revision `json:"revision"` // that asked for it, verified and allowed
	Restart  uint64            `json:"restart,omitempty"`
	Desired  Desired           `json:"desired"`
	Images   map[string]string `json:"images,omitempty"` // container -> digest, where known when it was made
	Addrs    map[string]string `json:"addrs,omitempty"`  // network -> address
	Made     time.Time         `json:"made"`             // log time
	Done     time.Time         `json:"done,omitzero"`    // log time when it was first seen ready: update_config's delay and monitor count from here
	Why      Reason            `json:"why"`              // what made it
	StopWhy  Reason            `json:"stopWhy,omitzero"`

	Tick    time.Time `json:"tick,omitzero"`     // of the schedule, that made it: wall time
	Request string    `json:"request,omitempty"` // of the person who asked for this run
	// End says why its run is to end although it was not told to stop, as when it takes too long: what is left of it stays, with its log, and counts as failed.
	End   Reason    `json:"end,omitzero"`
	Ended time.Time `json:"ended,omitzero"` // log time when a task of a job was seen to be over for good: it takes no room on its node from then on
}

// TaskID derives the id of a task.
func TaskID(stack, service string, slot, gen int) string {
	return stack + "/" + service + "." + strconv.Itoa(slot) + "." + strconv.Itoa(gen)
}

// IsTaskID says whether an id has the form of [TaskID].
func IsTaskID(id string) bool {
	stack, rest, _ := strings.Cut(id, "/")
	parts := strings.Split(rest, ".")
	n := len(parts)
	return stack != "" && !strings.Contains(rest, "/") && n > 2 && parts[0] != "" && isNumber(parts[n-1]) && isNumber(parts[n-2])
}

func isNumber(s string) bool { return s != "" && strings.Trim(s, "0123456789") == "" }

// Task is the id of the first task of a stack that the reason names; empty = it names none. It is how an outcome tells which task failed.
func (r Reason) Task(stack string) string {
	for _, word := range strings.Fields(r.Message) {
		if id := strings.TrimRight(word, ".,:;)"); strings.HasPrefix(id, stack+"/") && IsTaskID(id) {
			return id
		}
	}
	return ""
}

// Key is the service that the task is of.
func (t Task) Key() string { return ServiceKey(t.Stack, t.Service) }

// SlotKey names a slot of a service, whose key is given.
func SlotKey(service string, slot int) string { return service + "." + strconv.Itoa(slot) }

// IsTaskOf says whether an id is that of a task of a service, whose key is given. Names may have dots: `shop/api.v2.1.1` is no task of `shop/api`.
func IsTaskOf(id, service string) bool { return numbered(id, service, 2) }

// numbered says whether an id is a key followed by as many numbers.
func numbered(id, key string, numbers int) bool {
	rest, ok := strings.CutPrefix(id, key)
	return ok && strings.HasPrefix(rest, ".") && strings.Count(rest, ".") == numbers
}

// Phase is how far a task has come. Within one attempt it only moves forward.
type Phase string

// The phases of a task, in order.
const (
	PhasePending  Phase = "" // the node has not said anything
	PhasePulling  Phase = "pulling"
	PhaseCreated  Phase = "created" // could start at once
	PhaseWaiting  Phase = "waiting" // for a dependency, or for its restart
	PhaseRunning  Phase = "running"
	PhaseStopping Phase = "stopping"
	PhaseComplete Phase = "complete" // ended with 0, and that is how it should be
	PhaseFailed   Phase = "failed"   // ended, and will not be started again
	PhaseGone     Phase = "gone"     // stopped and removed: nothing of it is left on the node
	PhaseUnknown  Phase = "unknown"  // its node is gone: nobody can say. Only statuses have it, no report
)

// Health is what is known of a running task's health.
type Health string

// The healths of a task. A task without a check is healthy as soon as it runs.
const (
	HealthUnknown   Health = ""
	HealthStarting  Health = "starting"
	HealthHealthy   Health = "healthy"
	HealthUnhealthy Health = "unhealthy"
	HealthUnready   Health = "unready" // healthy, and takes no requests for now
)

// Report is what a node says of a task, by the task's id. Only that node writes it, and only when something changed.
type Report struct {
	Node     string            `json:"node"`
	Phase    Phase             `json:"phase,omitempty"`
	Attempt  int               `json:"attempt,omitempty"` // from 1: starts of the main container
	Health   Health            `json:"health,omitempty"`
	ExitCode int               `json:"exitCode,omitempty"` // of the last end
	Reason   Reason            `json:"reason,omitzero"`    // why it is not running or not healthy
	Ended    Reason            `json:"ended,omitzero"`     // how the attempt before this one ended
	Failures int               `json:"failures,omitempty"` // ends and failed health checks that were failures, since the task was made
	Images   map[string]string `json:"images,omitempty"`   // container -> digest that it was created from
	Drift    []Drift           `json:"drift,omitempty"`    // found now and not healed
	Retry    bool              `json:"retry,omitempty"`    // it will be tried again by itself
	// Volumes maps a container to the clean, sorted paths that its image declares as VOLUME.
	// Containers without any are omitted. Format 5.
	Volumes map[string][]string `json:"volumes,omitempty"`
}

// Running says whether the task's containers run.
func (r Report) Running() bool { return r.Phase == PhaseRunning }

// Ready says whether the task does its work: it runs and is healthy, or it ended as it should.
func (r Report) Ready() bool {
	return r.Phase == PhaseRunning && r.Health == HealthHealthy || r.Phase == PhaseComplete
}

// Drift is one field of what runs that is not what it should be.
type Drift struct {
	Kind string    `json:"kind"` // missing, extra, stopped, paused, limits, image, stranger
	Path string    `json:"path,omitempty"`
	Want string    `json:"want,omitempty"`
	Have string    `json:"have,omitempty"`
	Time time.Time `json:"time,omitzero"` // when it was first seen, log time
}

// Volume is data that a task left on a node: a named or anonymous volume, a data path, a writable bind. Its key is VolumeKey.
type Volume struct {
	Name    string             `json:"name"` // real name, or path
	Kind    manifest.MountKind `json:"kind"`
	Stack   string             `json:"stack"`
	Service string             `json:"service,omitempty"` // of an anonymous one
	Slot    int                `json:"slot,omitempty"`
	Node    string             `json:"node"`
	Orphan  bool               `json:"orphan,omitempty"` // no release names it any more
	// Own says that its directory is made for the stack, by its node: only such data are ever removed.
	Own bool `json:"own,omitempty"`
	// Removing says why its node removes it with its data; the record goes when that is done. Stuck is why that could not be done yet.
	Removing *Reason `json:"removing,omitempty"`
	Stuck    *Reason `json:"stuck,omitempty"`
}

// VolumeKey is the key of a volume: data on a node.
func VolumeKey(node string, kind manifest.MountKind, name string) string {
	return node + "/" + string(kind) + "/" + strings.TrimPrefix(name, "/")
}

// Network is a network that tasks of a stack, or of several, share, by its real name.
type Network struct {
	Stack    string            `json:"stack,omitempty"` // that declares it; empty = external: made for whoever names it
	Internal bool              `json:"internal,omitempty"`
	Subnets  map[string]string `json:"subnets,omitempty"` // node -> CIDR, since a task was placed there; kept as long as one is
	Subnet   string            `json:"subnet,omitempty"`  // the file's (ipam), for every node; empty = a part of each node's block
	Gateway  string            `json:"gateway,omitempty"` // of the file's subnet
	// Cursor maps each node to the task address allocated last. Format 5.
	Cursor map[string]string `json:"cursor,omitempty"`
	// Released lists the addresses of recently replaced tasks, oldest first. Format 5.
	Released []string `json:"released,omitempty"`
}

// Equal says whether two are the same. Networks are compared for each new task.
func (n *Network) Equal(o *Network) bool {
	return n.Stack == o.Stack && n.Internal == o.Internal && maps.Equal(n.Subnets, o.Subnets) && n.Subnet == o.Subnet && n.Gateway == o.Gateway &&
		maps.Equal(n.Cursor, o.Cursor) && slices.Equal(n.Released, o.Released)
}

// Image is the digest that a spec's image reference was resolved to, once, by "spec/container".
type Image struct {
	Ref    string `json:"ref"`
	Digest string `json:"digest"`
}

// Secret is a sealed value, by name. Only nodes that it is sealed to can open it.
type Secret struct {
	Name   string            `json:"name"`
	Ref    string            `json:"ref"`             // keyed hash of the value
	Sealed []byte            `json:"sealed"`          // the value, encrypted with a data key
	Keys   map[string][]byte `json:"keys"`            // node -> the data key, sealed to that node
	Stack  string            `json:"stack,omitempty"` // the stack whose release brought it; empty = set by a person
	// SetAt is the log time when the value was set. If it is zero, use [Entry.At]. Format 5.
	SetAt time.Time `json:"setAt,omitzero"`
}

// Event is one line of history. Keys grow with time.
type Event struct {
	Time     time.Time         `json:"time"` // wall time of the node that wrote it
	Kind     string            `json:"kind"`
	Stack    string            `json:"stack,omitempty"`
	Service  string            `json:"service,omitempty"`
	Task     string            `json:"task,omitempty"`
	Source   string            `json:"source,omitempty"`
	Revision manifest.Revision `json:"revision,omitzero"`
	Actor    string            `json:"actor,omitempty"`
	From     string            `json:"from,omitempty"` // where who did it was: a node's name, or an address
	Reason   Reason            `json:"reason"`
}

// Token is a join token, by its id. The secret part is in nobody's hands but the person's who made it.
type Token struct {
	Hash    string    `json:"hash"` // of the secret part
	Role    Role      `json:"role"`
	Made    time.Time `json:"made"`              // wall time
	Expires time.Time `json:"expires"`           // wall time
	By      string    `json:"by"`                // who made it
	UsedBy  string    `json:"usedBy,omitempty"`  // the node that joined with it
	UsedKey string    `json:"usedKey,omitempty"` // fingerprint of that node's first key, which may present it again
	UsedAt  time.Time `json:"usedAt,omitzero"`   // wall time
	// Restricted makes the joining node a restricted worker. Format 5.
	Restricted bool `json:"restricted,omitempty"`
}

// Removed is a node that was taken out of the cluster, by its id. Its certificate is refused until it can't be renewed any more.
type Removed struct {
	Name string    `json:"name"`
	At   time.Time `json:"at"`   // wall time
	Ends time.Time `json:"ends"` // wall time after which its certificate is good for nothing
}

// Access lets a person or a program use the API from other machines, by its id.
type Access struct {
	Name    string    `json:"name"`
	Hash    string    `json:"hash"`             // of the secret part
	Role    string    `json:"role"`             // viewer, operator or admin
	Stacks  []string  `json:"stacks,omitempty"` // that it is for; empty = all
	Made    time.Time `json:"made"`             // wall time
	Expires time.Time `json:"expires,omitzero"` // wall time; zero = never
	By      string    `json:"by"`               // who made it
}

// EventKey makes the key of the n-th event of a command proposed at the given log time, such that keys sort by time.
func EventKey(at time.Time, n int) string { return fmt.Sprintf("%020d.%04d", at.UnixNano(), n) }

// EventTime is the log time in the key of an event.
func EventTime(key string) (at time.Time, ok bool) {
	nanos, _, _ := strings.Cut(key, ".")
	n, err := strconv.ParseInt(nanos, 10, 64)
	return time.Unix(0, n).UTC(), err == nil
}

// KeepEvents is the number of events that are kept: of those that tell where somebody did something, and as many of all others, so that what machines do does not push
// out what people did.
const KeepEvents = 1000
