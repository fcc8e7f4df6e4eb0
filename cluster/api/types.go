package api

import (
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/policy/model"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/autoscale"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// DefaultSocket is where a daemon listens unless its configuration says otherwise.
const DefaultSocket = "/run/gitopsd/gitopsd.sock"

// OperationKind is what an operation does.
type OperationKind string

// The operations, with the fields of Operation that they take.
const (
	OpSync            OperationKind = "sync"              // Source or Stack: fetch and judge now. Neither, or a stack that is not known yet = all sources
	OpSuspend         OperationKind = "suspend"           // Stack, Reason: do not follow Git
	OpResume          OperationKind = "resume"            // Stack: follow Git again
	OpApprove         OperationKind = "approve"           // Source, Revision (commit or its beginning; empty = the one that waits); or Stack
	OpRollback        OperationKind = "rollback"          // Stack, Revision (empty = the last that was Deployed), Reason, Force. Pins the stack
	OpUnpin           OperationKind = "unpin"             // Stack: follow Git again after a rollback
	OpRestart         OperationKind = "restart"           // Stack, Service (empty = all): replace each task, by the update policy
	OpPromote         OperationKind = "promote"           // Stack, Service (empty = all), Full: end the step that a canary is in, or all
	OpPause           OperationKind = "pause"             // Stack, Service (empty = all), Reason: replace no other task, until it is promoted
	OpAbort           OperationKind = "abort"             // Stack, Service (empty = all), Reason: end a rollout, back to the stable revision
	OpRetry           OperationKind = "retry"             // Stack, Service (empty = all): try again whatever has failed
	OpJobRun          OperationKind = "job.run"           // Stack, Service, Reason: a job runs now. The tasks of the run have the operation's ID as their Request
	OpExec            OperationKind = "exec"              // Stack, Service, Task: a person runs a command in it. It is only told, by the daemon that the person asks
	OpRun             OperationKind = "run"               // Stack, Service: create the one-off task that state.OneOffID names, for an ExecRequest with Run
	OpRunEnd          OperationKind = "run.end"           // Stack, Task: remove that task
	OpSourceAdd       OperationKind = "source.add"        // SourceSpec; a source of that name is replaced
	OpSourceRemove    OperationKind = "source.remove"     // Source: its stacks are pruned
	OpSecretSet       OperationKind = "secret.set"        // Secret
	OpSecretRemove    OperationKind = "secret.remove"     // Secret.Name
	OpSecretRevert    OperationKind = "secret.revert"     // Secret.Name
	OpRegistryLogin   OperationKind = "registry.login"    // Secret, by the registry's name: the password of User on all nodes
	OpRegistryLogout  OperationKind = "registry.logout"   // Secret.Name
	OpVolumeForget    OperationKind = "volume.forget"     // Volume, Force: its data stay, and bind no slot to their node any more
	OpVolumeRemove    OperationKind = "volume.remove"     // Volume: its node removes it with its data
	OpNodeDrain       OperationKind = "node.drain"        // Node, Reason: its tasks go elsewhere, and none comes
	OpNodePause       OperationKind = "node.pause"        // Node, Reason: no new task comes
	OpNodeResume      OperationKind = "node.resume"       // Node, Reason: tasks come again
	OpNodeLabel       OperationKind = "node.label"        // Node, Labels, Unlabel
	OpNodeRemove      OperationKind = "node.remove"       // Node, Force, Reason: it is no node of the cluster any more
	OpNodeConfirmGone OperationKind = "node.confirm-gone" // Node, Reason: it is gone for good, and what it ran is replaced
	OpTokenCreate     OperationKind = "token.create"      // Role, TTL: Result.Secret lets one machine join at Result.Address. Told once: the same id again is a Conflict
	OpTokenRemove     OperationKind = "token.remove"      // Token
	OpRotate          OperationKind = "rotate"            // What: new keys for authority, gossip or overlay
	OpAccessCreate    OperationKind = "access.create"     // Access
	OpAccessRemove    OperationKind = "access.remove"     // Token: the name or id of an access token
	OpRefresh         OperationKind = "refresh"           // Stack, Service (empty = all), Canary: resolve image tags again
	OpNetworkEnable   OperationKind = "network.enable"    // Stack, Service (empty = all), Network
	OpNetworkDisable  OperationKind = "network.disable"   // Stack, Service (empty = all)
	OpRestoreApprove  OperationKind = "restore.approve"   // Node (optional): a restricted worker to trust
)

// Operation is one write: a person's word. What runs is only changed by Git and by these.
type Operation struct {
	Kind       OperationKind `json:"kind"`
	ID         string        `json:"id"`              // the request: one that is sent again does nothing twice
	Actor      string        `json:"actor,omitempty"` // who asks; for the history. The server fills in who it was where the caller may not say so itself
	From       string        `json:"from,omitempty"`  // where it came from: a node's name, or an address. Only a node that forwards for others may say so
	Source     string        `json:"source,omitempty"`
	Stack      string        `json:"stack,omitempty"`
	Service    string        `json:"service,omitempty"`
	Task       string        `json:"task,omitempty"`     // an id
	Revision   string        `json:"revision,omitempty"` // a commit, or its first digits
	Reason     string        `json:"reason,omitempty"`   // a sentence for the history
	SourceSpec *SourceSpec   `json:"sourceSpec,omitempty"`
	Secret     *SecretValue  `json:"secret,omitempty"`
	Volume     string        `json:"volume,omitempty"` // the key of a VolumeInfo
	Force      bool          `json:"force,omitempty"`  // although services use it, the node has data, or nodes need the old authority
	Full       bool          `json:"full,omitempty"`   // all steps of the canary
	Fresh      bool          `json:"fresh,omitempty"`  // restart without the files that the containers wrote
	Canary     bool          `json:"canary,omitempty"` // refresh, or set a value, with the canary or blue-green steps
	Node       string        `json:"node,omitempty"`   // id or name
	// SkipChecks lets a sync deploy the newest commit of its source without the checks that it waits for.
	SkipChecks bool `json:"skipChecks,omitempty"`
	// Labels are set, Unlabel are names of those that are taken away. All other labels of the node stay.
	Labels  map[string]string `json:"labels,omitempty"`
	Unlabel []string          `json:"unlabel,omitempty"`
	Role    state.Role        `json:"role,omitempty"`   // of the node that joins; empty = worker
	TTL     manifest.Duration `json:"ttl,omitempty"`    // of a join token; 0 = TokenTTL
	Token   string            `json:"token,omitempty"`  // id of a join token; id or name of an access token
	What    string            `json:"what,omitempty"`   // RotateAuthority …
	Access  *AccessSpec       `json:"access,omitempty"` // who is let in
	User    string            `json:"user,omitempty"`   // of a registry; empty = the password is an identity token
	// Restricted limits the worker that joins with the token to its own tasks and to reading status.
	Restricted bool `json:"restricted,omitempty"`
	// Pool lets a worker take any task and open all published ports. Otherwise it is secondary, or if it is restricted,
	// gets only the services that select it.
	Pool bool `json:"pool,omitempty"`
	// Network is the payload of network.enable.
	Network NetworkSpec `json:"network,omitzero"`
	// Deadline is the time after which the machine of a drained node is expected to disappear.
	Deadline manifest.Duration `json:"deadline,omitzero"`
	// Scope limits a secret, registry login or SOPS key. Rescope lets it replace the scope of a secret.
	Scope   team.Scope `json:"scope,omitzero"`
	Rescope bool       `json:"rescope,omitempty"`
	// DropCopy is the ID of the standby whose copy may be given up with Volume, although it is the last reachable one.
	DropCopy string `json:"dropCopy,omitempty"`
	// Version selects [VersionGit] or [VersionRunning] for run. If a choice is needed, the error has both as its Names.
	Version string `json:"version,omitempty"`
	// Deployment is that of a concern's step, or one of the [Preconditions]. The operation fails if it is outdated.
	Deployment string `json:"deployment,omitempty"`
	// Overrides are those of an exec session, for policy. They are not stored.
	Overrides *operate.Overrides `json:"overrides,omitempty"`
	// Payload holds the parameters of an [Action].
	Payload Payload `json:"payload,omitzero"`
}

// NetworkSpec configures virtual IPs.
type NetworkSpec struct {
	VIPRange string `json:"vipRange,omitempty"` // CIDR to allocate from; empty = the current or default range
}

// What can be rotated.
const (
	RotateAuthority = "authority" // that signs the nodes' certificates
	RotateGossip    = "gossip"    // the key that gossip is encrypted with
	RotateOverlay   = "overlay"   // the nodes' keys of the encrypted network between tasks
)

var rotations = []string{RotateAuthority, RotateGossip, RotateOverlay}

// Lives of join tokens. Who has one can join, so it is short.
const (
	TokenTTL    = manifest.Duration(time.Hour)
	minTokenTTL = manifest.Duration(time.Minute)
	maxTokenTTL = manifest.Duration(7 * 24 * time.Hour)
)

// maxReason is how long a person's reason may be, in bytes. What it is given for has it from then on, in each entry of the log: with one that nearly fills an entry, that could
// not be written any more.
const maxReason = 1000

// maxLogin is how long a user name or a password may be, in bytes: tokens of clouds have 4,000.
const maxLogin = 16 << 10

// registryName is a host with or without a port, in the form of the reference of an image.
var registryName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9.-]{0,251}[a-zA-Z0-9]|\[[a-fA-F0-9:]+\])(:[0-9]{1,5})?$`)
})

// LoginPrefix is what the names of those secrets begin with that are logins of registries; the registry follows.
const LoginPrefix = ".registry/"

// RegistryInfo says that there is a login of all nodes for a registry.
type RegistryInfo struct {
	Name  string     `json:"name"`
	Since time.Time  `json:"since"` // of its last change
	Nodes int        `json:"nodes"` // nodes that can open it
	Scope team.Scope `json:"scope,omitzero"`
}

// Result is what became of an operation.
type Result struct {
	Index    uint64            `json:"index"`             // of the log entry that holds it; for sync: by which the tip was judged
	Message  string            `json:"message,omitempty"` // one sentence
	Source   string            `json:"source,omitempty"`
	Revision manifest.Revision `json:"revision,omitzero"` // sync: the tip that was judged; rollback: where to
	Again    bool              `json:"again,omitempty"`   // the same id had been done before
	Secret   Word              `json:"secret,omitempty"`  // token.create: what the new machine shows; told this once
	Address  string            `json:"address,omitempty"` // token.create: where it joins, host:port
	Overlay  string            `json:"overlay,omitempty"` // token.create: as in "vxlan on port 7442"
	// PlainHTTP lists, with commas, the hosts that the creator of a join token contacts without TLS.
	PlainHTTP string `json:"plainHTTP,omitempty"`
	// Share says which tasks and ports the worker of a new join token gets.
	Share string `json:"share,omitempty"`
	// Local is set if the node has carried out a restart, stop or start by itself, without a log entry.
	Local bool `json:"local,omitempty"`
	// MissingDependencies lists, with commas, the services that a one-off task depends on and that do not run.
	MissingDependencies string `json:"missingDependencies,omitempty"`
}

// Word is a secret that a person is told once. Only JSON has it in clear.
type Word string

// String hides the secret.
func (w Word) String() string { return stars[:min(len(w), len(stars))] }

// Format implements fmt.Formatter, so that no verb shows the secret.
func (w Word) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(w.String())) }

// LogValue implements slog.LogValuer.
func (w Word) LogValue() slog.Value { return slog.StringValue(w.String()) }

// sourceName keeps names apart from flags, paths and the lines of a table.
var sourceName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]{0,62}$`)

// secretName leaves the names that begin with a dot to what the cluster keeps for itself.
var secretName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9._-]*(/[a-zA-Z0-9][a-zA-Z0-9._-]*)?$`)

// SourceSpec is a source as a person asks for it, with its credentials. It never prints them.
type SourceSpec struct {
	Name       string            `json:"name"`
	URL        string            `json:"url"`
	Branch     string            `json:"branch,omitempty"`
	Tag        string            `json:"tag,omitempty"`
	Path       string            `json:"path,omitempty"`
	Interval   manifest.Duration `json:"interval,omitempty"` // 0 = the daemon's default
	Verify     string            `json:"verify,omitempty"`   // none, ssh or gpg
	Signers    string            `json:"signers,omitempty"`  // text of allowed_signers, or an armored key ring
	Username   string            `json:"username,omitempty"`
	Token      string            `json:"token,omitempty"`
	Key        string            `json:"key,omitempty"` // ssh: a private key in PEM form
	Passphrase string            `json:"passphrase,omitempty"`
	KnownHosts string            `json:"knownHosts,omitempty"`
	CA         string            `json:"ca,omitempty"`  // PEM certificates that are trusted beside the system's
	Yes        bool              `json:"yes,omitempty"` // its first revision needs no approval
	// Forge enables pull request reviews and configures commits by the agent.
	Forge *ForgeSpec `json:"forge,omitempty"`
	// Policy says that it holds the policy (policy.yaml, exemptions.yaml, *.rego), and no stacks.
	Policy bool `json:"policy,omitempty"`
	// PlainHTTP allows http:// for the repository and the forge's API, which exposes the credentials to the network.
	PlainHTTP bool `json:"plainHTTP,omitempty"`
	// TagRange follows the highest tag in a range of semantic versions.
	TagRange string `json:"tagRange,omitempty"`
	// WaitFor names the checks on the forge that a commit must pass, one on each line.
	WaitFor string `json:"waitFor,omitempty"`
}

// Check says what can't be followed whatever is at the URL. What is at the URL is for [Client.TestSource].
func (s SourceSpec) Check() error {
	switch {
	case s.Name == "" || s.URL == "":
		return Invalidf("a source needs a name and a URL")
	case !sourceName.MatchString(s.Name):
		return Invalidf("invalid source name %q: use up to 63 letters, digits, ., - and _, "+
			"starting with a letter or digit", clip.Marked(s.Name, 100))
	case s.Branch != "" && s.Tag != "":
		return Invalidf("source %s: set a branch or a tag, not both", s.Name)
	case s.Interval != 0 && s.Interval < minInterval:
		return Invalidf("source %s: interval %s is too short; use %s or more", s.Name, s.Interval, minInterval)
	case !slices.Contains([]string{"", "none", "ssh", "gpg"}, s.Verify):
		return Invalidf("source %s: unknown verification method %q; use none, ssh or gpg", s.Name, clip.Marked(s.Verify, 100))
	case (s.Verify == "ssh" || s.Verify == "gpg") && s.Signers == "":
		return Invalidf("source %s: %s verification needs a file of allowed signers", s.Name, s.Verify)
	}
	return nil
}

// minInterval keeps a slip of the pen from being a flood for the forge.
const minInterval = manifest.Duration(time.Second)

// String names the source and none of its credentials.
func (s SourceSpec) String() string { return "source " + s.Name }

// Format implements fmt.Formatter, so that no verb shows the credentials.
func (s SourceSpec) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(s.String())) }

// LogValue implements slog.LogValuer.
func (s SourceSpec) LogValue() slog.Value { return slog.StringValue(s.String()) }

// SecretValue is a secret on its way in. It never prints its value.
type SecretValue struct {
	Name  string `json:"name"`
	Value []byte `json:"value,omitempty"`
}

// String names the secret only.
func (s SecretValue) String() string { return "secret " + s.Name }

// Format implements fmt.Formatter, so that no verb shows the value.
func (s SecretValue) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(s.String())) }

// LogValue implements slog.LogValuer.
func (s SecretValue) LogValue() slog.Value { return slog.StringValue(s.String()) }

// SourceReport says which part of a source is wrong: the steps that were tried, in order, up to and including the first that failed.
type SourceReport struct {
	Source string       `json:"source"`
	Steps  []SourceStep `json:"steps"`
}

// SourceStep is one thing that was tried: url, credentials, server, ref, commit, signature, path.
type SourceStep struct {
	Name   string `json:"name"`
	OK     bool   `json:"ok"`
	Detail string `json:"detail"`
}

// OK says whether every step held.
func (r SourceReport) OK() bool { return len(r.Steps) > 0 && r.Steps[len(r.Steps)-1].OK }

// Preview is a plan that nobody carries out: what a revision would change.
type Preview struct {
	Source   string            `json:"source"`
	Revision manifest.Revision `json:"revision,omitzero"`
	Steps    []plan.Step       `json:"steps"`
	// Problems are of the files; Findings are policy's. An error among them is of a stack that would be Failed or Blocked.
	Problems []manifest.Problem `json:"problems,omitempty"`
	Findings []manifest.Problem `json:"findings,omitempty"`
	// Hardening lists the restrictions that nobody wrote, with the line that gives each back.
	Hardening []Hardening `json:"hardening,omitempty"`
	// Data names each volume or directory that would start empty or be left behind.
	Data []DataNote `json:"data,omitempty"`
	// Charts lists the Helm releases that are added or removed, or get another chart.
	Charts  []ChartChange `json:"charts,omitempty"`
	Summary Summary       `json:"summary"`
	// Compose names the stacks that come from Compose files; see [ComposeKey].
	Compose []string `json:"compose,omitempty"`
	// IsPolicy is set for a revision of the policy. Its steps with a stack are those that it would block or release.
	IsPolicy bool `json:"policy,omitempty"`
	// Unchecked lists the changed services that have neither a health check nor a site.
	Unchecked []string `json:"unchecked,omitempty"`
	// Checkpoints has sentences that say whether the new images can be undone with their data.
	Checkpoints []string `json:"checkpoints,omitempty"`
	// Listed has the stacks that are listed for a node before or after the revision.
	Listed []StackLocation `json:"listed,omitempty"`
	// Machines has sentences that say what stays cluster-wide when a stack is listed.
	Machines []string `json:"machines,omitempty"`
	// InDocker names the stacks that wait for adopt. The plan leaves them out.
	InDocker []string `json:"inDocker,omitempty"`
	// Known lists those Problems and Findings that the deployed revision has too, about what the plan leaves alone.
	Known []manifest.Problem `json:"known,omitempty"`
	// Blocked has the changes of the services that policy keeps from becoming steps.
	Blocked []plan.Step `json:"blocked,omitempty"`
	// Overriding names the stored plain variables, if there are no steps. An edit of their values in Git has no effect.
	Overriding []string `json:"overriding,omitempty"`
}

// ChartChange names the chart and version of a Helm release before and after a plan.
type ChartChange struct {
	Stack   string `json:"stack"`
	Release string `json:"release"`       // NAMESPACE/NAME
	Old     string `json:"old,omitempty"` // empty for a new release, and if an earlier version of gitopsd deployed it
	New     string `json:"new,omitempty"`
}

// Hardening is a restriction of a stack that nobody wrote.
type Hardening struct {
	Stack string `json:"stack"`
	model.Applied
}

// DataNote says what a plan means for data on a node.
type DataNote struct {
	Stack   string `json:"stack"`
	Name    string `json:"name"` // of the volume, or path of the directory
	Kind    string `json:"kind"` // volume, data, anonymous, bind
	Node    string `json:"node,omitempty"`
	Message string `json:"message"`
	// Effect is starts-empty or left-behind.
	Effect accept.DataEffect `json:"effect,omitempty"`
}

// Summary counts the steps of a plan.
type Summary struct {
	Create  int `json:"create"`  // tasks, services or stacks
	Replace int `json:"replace"` // tasks by others
	Update  int `json:"update"`  // in place
	Stop    int `json:"stop"`
	Remove  int `json:"remove"` // what Git no longer names
	Blocked int `json:"blocked"`
	Failed  int `json:"failed"`
	Waiting int `json:"waiting"` // for a person
	Refused int `json:"refused"` // tasks without a place
	// Unknown counts the stacks with secrets that were not compared.
	Unknown int `json:"unknown,omitzero"`
}

// Summarize counts the steps of a plan.
func Summarize(steps []plan.Step) Summary {
	var s Summary
	for _, step := range steps {
		switch step.Action {
		case plan.ActCreate, plan.ActStart:
			s.Create++
		case plan.ActReplace, plan.ActRollback:
			s.Replace++
		case plan.ActUpdate:
			s.Update++
		case plan.ActStop:
			s.Stop++
		case plan.ActRemove:
			s.Remove++
		case plan.ActBlock:
			s.Blocked++
		case plan.ActFail:
			s.Failed++
		case plan.ActWait:
			s.Waiting++
		case plan.ActRefuse:
			s.Refused++
		case ActUnknown:
			s.Unknown++
		}
	}
	return s
}

// Denied says whether anything of the revision would not be run: a stack that is blocked or does not render.
func (p Preview) Denied() bool {
	if p.IsPolicy { // to block a stack is its purpose
		isCrash := func(f manifest.Problem) bool { return f.Rule == RulePolicyError }
		return manifest.HasErrors(p.Problems) || slices.ContainsFunc(p.Findings, isCrash)
	}
	return p.Summary.Blocked+p.Summary.Failed > 0 || manifest.HasErrors(p.Problems) || manifest.HasErrors(p.Findings)
}

// Empty says whether the revision changes nothing.
func (p Preview) Empty() bool { return len(p.Steps) == 0 }

// TaskDrift is a task that is not what it should be, or a network on which somebody else is.
type TaskDrift struct {
	Task    string `json:"task"` // its id, or the network's
	Stack   string `json:"stack"`
	Service string `json:"service,omitempty"`
	Node    string `json:"node,omitempty"`
	// NodeName is what people call the node. The server fills it in.
	NodeName string        `json:"nodeName,omitempty"`
	Drift    []state.Drift `json:"drift"`
	Healed   bool          `json:"healed,omitempty"`  // the stack heals drift; else it only reports it
	Compose  bool          `json:"compose,omitempty"` // the stack comes from Compose files; see [ComposeKey]
}

// AdviceAfter is how many minutes a container has to be watched before there is advice for it: what it does when it starts, and in a quiet moment, says little of what it needs.
const AdviceAfter = 60

// ContainerUse is what a container of a service used, in the task that used most, and what that means for its limits and reservations.
type ContainerUse struct {
	Stack     string             `json:"stack"`
	Service   string             `json:"service"`
	Container string             `json:"container"` // the Compose service that it was written as
	Minutes   int                `json:"minutes"`   // how long it was watched; a day at most
	Used      autoscale.Used     `json:"used"`
	Has       manifest.Resources `json:"has"`             // what it reserves, and may use
	Advice    manifest.Resources `json:"advice,omitzero"` // what it should have instead; what is not in it may stay. None before [AdviceAfter]
}

// LogQuery says which lines of which tasks.
type LogQuery struct {
	Container string `json:"container,omitempty"` // of Task; empty = all

	Stack    string    `json:"stack"`
	Service  string    `json:"service,omitempty"` // empty = all
	Task     string    `json:"task,omitempty"`    // id; wins over Service
	Follow   bool      `json:"follow,omitempty"`
	Since    time.Time `json:"since,omitzero"`
	Until    time.Time `json:"until,omitzero"` // it turns off Follow
	Tail     int       `json:"tail"`           // lines of each task; -1 = all
	Previous bool      `json:"previous,omitempty"`
	// Failure selects what Task wrote before it last failed, and before it was told to stop.
	Failure bool `json:"failure,omitempty"`
	// Masked hides the secrets of Task. If its node cannot open them, it returns no line.
	Masked bool `json:"masked,omitempty"`
}

// LogLine is one line of a task's output.
type LogLine struct {
	Task    string    `json:"task"`
	Time    time.Time `json:"time"`
	Stream  string    `json:"stream"` // stdout, stderr, or keeper: about lines that were lost
	Attempt int       `json:"attempt,omitempty"`
	Partial bool      `json:"partial,omitempty"` // the line goes on in the next one of this stream
	Text    []byte    `json:"text"`              // as the program wrote it, without a newline

	Container string `json:"container,omitempty"` // empty for the main one
}

// ExecRequest is a command to run in a task.
type ExecRequest struct {
	Actor      string   `json:"-"` // as in Operation
	Task       string   `json:"task"`
	Container  string   `json:"container,omitempty"` // empty = the main one
	Command    []string `json:"command"`
	User       string   `json:"user,omitempty"`
	WorkingDir string   `json:"workingDir,omitempty"`
	Env        []string `json:"env,omitempty"`
	Stdin      bool     `json:"stdin,omitempty"`
	TTY        bool     `json:"tty,omitempty"`
	Size       Size     `json:"size,omitzero"` // of the terminal at the start
	// Run starts a one-off task, with Command as its first process. Command may then be empty.
	Run bool `json:"run,omitempty"`
	// Entrypoint replaces that of the service, with Run.
	Entrypoint *string `json:"entrypoint,omitempty"`
	// Force lets an admin Run what may be a second copy of the service on its data.
	Force bool `json:"force,omitempty"`
	// Session is a random name that lets the command outlive its client. It is a query parameter.
	Session string `json:"-"`
	// Detach returns once the command of the Session has started.
	Detach bool `json:"detach,omitempty"`
	// Signal starts nothing, but signals the command of the Session, which is killed after its grace period.
	Signal string `json:"signal,omitempty"`
}

// Size is a terminal's.
type Size struct {
	Columns uint16 `json:"columns"`
	Rows    uint16 `json:"rows"`
}

// Version tells what a daemon is and how far its log is.
type Version struct {
	Version string    `json:"version"`
	Node    string    `json:"node,omitempty"`
	Cluster string    `json:"cluster,omitempty"`
	Root    string    `json:"root,omitempty"`    // fingerprint of the root that signs the nodes' certificates: what access tokens pin
	Address string    `json:"address,omitempty"` // of the node's port, host:port; empty while it has none
	Format  int       `json:"format"`            // of the log
	Index   uint64    `json:"index"`
	Hash    string    `json:"hash"`        // of the facts at that index: the same on all nodes
	At      time.Time `json:"at,omitzero"` // by the clocks
}

// Status is the answer to `gitopsctl status`.
type Status struct {
	Index   uint64               `json:"index"`
	At      time.Time            `json:"at,omitzero"`    // by the clocks
	Only    []string             `json:"only,omitempty"` // stacks that the caller is for: what others there are is not told. Empty = all are told
	Sources []SourceStatus       `json:"sources"`
	Stacks  []status.StackStatus `json:"stacks"`
	// Concerns lists everything that is not as it should be, most serious first.
	Concerns []Concern `json:"concerns"`
	// Verdicts has the verdict on each stack. Read it with [Status.VerdictOf].
	Verdicts []Verdict `json:"verdicts,omitempty"`
	// NoQuorum reports that the answering node has no leader, so the rest of the status is stale.
	NoQuorum bool `json:"noQuorum"`
	// Missing lists the services (STACK/SERVICE) without any task, and stacks never deployed.
	Missing []string `json:"missing,omitempty"`
	// Conditions describes every current outage, most serious first.
	Conditions []state.Reason `json:"conditions,omitempty"`
	// Notices repeats the concerns that features report.
	Notices []state.Reason `json:"notices,omitempty"`
}

// SourceStatus is what is true of a source now. Of its credentials it says only whether there are some.
type SourceStatus struct {
	Name     string             `json:"name"`
	URL      string             `json:"url"`
	Branch   string             `json:"branch,omitempty"`
	Tag      string             `json:"tag,omitempty"`
	Path     string             `json:"path,omitempty"`
	Interval manifest.Duration  `json:"interval"`
	Verify   string             `json:"verify,omitempty"`
	Auth     bool               `json:"auth,omitempty"`
	Seen     manifest.Revision  `json:"seen,omitzero"`
	Accepted manifest.Revision  `json:"accepted,omitzero"`
	State    string             `json:"state"` // Following, Waiting, Failing, New, Removing
	Waiting  []state.Reason     `json:"waiting,omitempty"`
	Trouble  *state.Reason      `json:"trouble,omitempty"`
	Problems []manifest.Problem `json:"problems,omitempty"`
	Stacks   int                `json:"stacks"`
	// Policy says that it holds the policy; PolicyHash is that of the policy in force, as verdicts name it.
	Policy     bool   `json:"policy,omitempty"`
	PolicyHash string `json:"policyHash,omitempty"`

	TagRange string          `json:"tagRange,omitempty"`
	WaitFor  string          `json:"waitFor,omitempty"` // one check on each line
	Checks   state.CheckWait `json:"checks,omitzero"`   // why its newest commit has not passed them
}

// The states of a source.
const (
	SourceFollowing = "Following" // its newest commit is what the stacks follow
	SourceWaiting   = "Waiting"   // its newest commit waits for a person
	SourceChecking  = "Checking"  // its newest commit has not passed its checks
	SourceFailing   = "Failing"   // it could not be fetched
	SourceNew       = "New"       // nothing was fetched yet
	SourceRemoving  = "Removing"
)

// VolumeInfo is data on a node.
type VolumeInfo struct {
	Key string `json:"key"`
	state.Volume
	Path     string    `json:"path,omitempty"`     // where it is on the node
	NodeName string    `json:"nodeName,omitempty"` // what people call the node
	Since    time.Time `json:"since"`              // by the clocks
	// PerTask marks a volume of a stateful service, which has one copy for each task.
	PerTask bool `json:"perTask,omitempty"`
	// Copy is set if the volume has separate copies on several nodes: split, chosen or rejected.
	Copy data.CopyRole `json:"copy,omitempty"`
	// Edited names a few of the committed files that were changed in a repository mount, binary ones first.
	Edited string `json:"edited,omitempty"`
}

// SecretInfo says that there is a secret of that name. Its value never leaves the node that uses it.
type SecretInfo struct {
	Name  string     `json:"name"`
	Stack string     `json:"stack,omitempty"` // whose revision brought it; empty = set by a person
	Since time.Time  `json:"since"`           // of its last change
	Nodes int        `json:"nodes"`           // nodes that can open it
	Scope team.Scope `json:"scope,omitzero"`
}

// EventInfo is one line of history with its place in it.
type EventInfo struct {
	Key   string `json:"key"`             // sorts by time
	Index uint64 `json:"index,omitempty"` // of the Raft entry that wrote the event
	state.Event
}

// StackHistory is what became of a stack's revisions, newest first.
type StackHistory struct {
	Stack  string            `json:"stack"`
	Pinned *state.Reason     `json:"pinned,omitempty"`
	Stable manifest.Revision `json:"stable,omitzero"` // newest one that became Ready: where a rollback without revision goes
	// Held is the newest revision where the stack does not follow it, and why, as `sync --wait` ends: Blocked, Failed, Suspended or Pinned. nil = it follows.
	Held *Progress `json:"held,omitempty"`
	// Outcomes are of the revisions that it was told to be. That of one that is still being rolled out has the reason why it is not ready yet.
	Outcomes []state.Outcome `json:"outcomes"`
	// Labels has what people read instead of an outcome, if anything, at the same index.
	Labels []string `json:"labels,omitempty"`
}
