package verdict

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Severity ranks a [Concern].
type Severity string

// The severities, most serious first.
const (
	SeverityCritical Severity = "critical" // something is down, or its state is unknown
	SeverityError    Severity = "error"    // something is partly down, or a deployment cannot proceed
	SeverityWarning  Severity = "warning"  // everything runs, but something needs attention
	SeverityInfo     Severity = "info"     // an intended state or a hint
)

var severities = []Severity{SeverityInfo, SeverityWarning, SeverityError, SeverityCritical}

// AtLeast reports whether s is as serious as other, or more.
func (s Severity) AtLeast(other Severity) bool { return s.rank() >= other.rank() }

func (s Severity) rank() int { return slices.Index(severities, s) }

func (s Severity) atMost(limit Severity) Severity { return severities[min(s.rank(), limit.rank())] }

// ConcernKind groups concerns by what they are about.
type ConcernKind string

// The kinds of concerns, in the order in which those of one severity are listed: causes before effects.
const (
	ConcernNode       ConcernKind = "node"
	ConcernCluster    ConcernKind = "cluster"
	ConcernSource     ConcernKind = "source"
	ConcernService    ConcernKind = "service"
	ConcernDeployment ConcernKind = "deployment" // a stack does not run its newest revision yet
	ConcernRollback   ConcernKind = "rollback"
	ConcernDrift      ConcernKind = "drift"
	ConcernFeature    ConcernKind = "feature" // from a [Notice]
)

var concernKinds = []ConcernKind{
	ConcernNode, ConcernCluster, ConcernSource, ConcernService, ConcernDeployment, ConcernRollback, ConcernDrift,
	ConcernFeature,
}

// Concern is one thing that is not as it should be. It disappears when its cause does.
type Concern struct {
	Kind ConcernKind `json:"kind"`
	// Subject names the object: "cluster", "node NAME", "source NAME", a stack, or STACK/SERVICE.
	Subject  string    `json:"subject"`
	Reason   string    `json:"reason"` // an ID for `gitopsctl explain`
	Severity Severity  `json:"severity"`
	Message  string    `json:"message"`          // the object and the cause
	Action   string    `json:"action,omitempty"` // the next step, unless Message includes it
	Since    time.Time `json:"since,omitzero"`   // the first failure, or else the last change of the evidence
	Stack    string    `json:"stack,omitempty"`
	Source   string    `json:"source,omitempty"`
	Node     string    `json:"node,omitempty"`   // its name
	Task     string    `json:"task,omitempty"`   // ID of the task that is at fault
	Volume   string    `json:"volume,omitempty"` // ID of the volume whose data is missing

	// Margin is how much earlier than Since it may have begun, because the evidence is polled.
	Margin manifest.Duration `json:"margin,omitzero"`

	// These say the same as Message and Action, in parts for people.
	Title string `json:"title,omitempty"` // a headline that quotes no program
	Cause string `json:"cause,omitempty"`
	// Findings lists the causes of a stack that is blocked for several. Cause then counts them.
	Findings []string `json:"findings,omitempty"`
	Hint     string   `json:"hint,omitempty"` // something else that may be the cause
	Next     string   `json:"next,omitempty"`
	// Steps has the commands of Next that a client can offer as buttons.
	Steps []Step `json:"steps,omitempty"`
	// Update names the service and the images of the change that has failed, and Commit has brought it.
	Update string `json:"update,omitempty"`
	Commit string `json:"commit,omitempty"`
	// Now says what clients get at present.
	Now string `json:"now,omitempty"`
	// CausedBy is the subject of the concern that this one only follows from, which lists it under Affects.
	CausedBy string   `json:"causedBy,omitempty"`
	Affects  []string `json:"affects,omitempty"`

	// Inherited marks a stack's copy of its source's concern, for readers who do not see the source.
	Inherited bool `json:"-"`
	// Repository is set for the concern of an unavailable backup repository, and for its effects.
	Repository string `json:"-"`
	// Reported is when the task that is at fault last reported.
	Reported time.Time `json:"-"`
	// Occurrence changes when the same concern has a new problem to report, such as another expired certificate.
	Occurrence string `json:"-"`

	advice           string   // the [state.Reason.Next] of Message
	named            []string // the stacks that Message names, if there may be several
	isDependent      bool     // it only waits for a dependency
	awaitsStack      bool     // that dependency is another stack
	hasOutcomeAdvice bool     // Next has the advice of the stalled deployment
	isSharedCause    bool     // see [addSharedCauses]
	site             string   // the URL that fails
	blamedTask       string   // the task whose failure it waits for
	users            []string // see [Notice.Users]
	follows          string   // the subject of its direct cause

	outage *status.StackStatus // its stack, with the failure of site as Down
}

// Sentence returns the message followed by the action.
func (c Concern) Sentence() string {
	if c.Action == "" {
		return c.Message
	}
	return c.Message + "; " + c.Action
}

// AsReason returns the reason ID with the sentence.
func (c Concern) AsReason() state.Reason { return state.Reason{ID: c.Reason, Message: c.Sentence()} }

// newStackConcern returns a concern whose message starts with its subject, which is a stack or one of its services.
func newStackConcern(kind ConcernKind, subject string, severity Severity, why state.Reason) Concern {
	c := newConcern(kind, subject, severity, why)
	c.Stack, _, _ = strings.Cut(subject, "/")
	c.Message = subject + ": " + why.Message
	return c
}

func isError(c Concern) bool { return c.Severity.AtLeast(SeverityError) }

//inplace:ok sorting its argument is its job
func sortConcerns(all []Concern) {
	slices.SortStableFunc(all, func(a, b Concern) int {
		return cmp.Or(b.Severity.rank()-a.Severity.rank(), a.kindRank()-b.kindRank())
	})
}

func newConcern(kind ConcernKind, subject string, severity Severity, why state.Reason) Concern {
	return Concern{Kind: kind, Subject: subject, Reason: why.ID, Severity: severity, Message: why.Message, advice: why.Next}
}

// Notice is a concern that a feature reports.
type Notice struct {
	Stack string // empty for a cluster-wide notice, which stack-scoped callers do not see
	// Reason has the ID, and a message that names the object and the cause.
	state.Reason
	Service  string    // of Stack, if the notice is about one
	Node     string    // the name of the node, for a notice about a node and not a stack
	Volume   string    // the ID of a volume whose data is missing
	Severity Severity  // empty means SeverityWarning
	Action   string    // the next step, such as "run `gitopsctl ...`"
	Since    time.Time // wall time; optional
	// Users has the keys of the services that depend on expired credentials, separated by spaces.
	Users string
	// Repository names the backup repository whose absence is the cause, with its node if it is a directory.
	Repository string
	// AdminAction replaces Action in the status that an admin reads. It may quote settings that others must not see.
	AdminAction string
	// Occurrence tells notices with the same reason and subject apart. See [Concern.Occurrence].
	Occurrence string
}

func (n Notice) concern() Concern {
	c := newConcern(ConcernFeature, cmp.Or(n.Stack, "cluster"), cmp.Or(n.Severity, SeverityWarning), n.Reason)
	c.Stack, c.Task, c.Action, c.Since = n.Stack, n.Task(n.Stack), n.Action, n.Since
	c.Volume = n.Volume
	c.Repository = n.Repository
	c.Occurrence = n.Occurrence
	if n.Users != "" {
		c.users = strings.Fields(n.Users)
	}
	switch {
	case n.Service != "":
		c.Subject = state.ServiceKey(n.Stack, n.Service)
	case n.Node != "" && n.Stack == "":
		c.Kind, c.Subject, c.Node = ConcernNode, "node "+n.Node, n.Node
	}
	return c
}
