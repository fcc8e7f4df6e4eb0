package api

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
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
	Since    time.Time `json:"since,omitzero"`   // the last change of the evidence, if known
	Stack    string    `json:"stack,omitempty"`
	Source   string    `json:"source,omitempty"`
	Node     string    `json:"node,omitempty"`   // its name
	Task     string    `json:"task,omitempty"`   // ID of the task that is at fault
	Volume   string    `json:"volume,omitempty"` // ID of the volume whose data is missing

	// These say the same as Message and Action, in parts for people.
	Title string `json:"title,omitempty"` // a headline that quotes no program
	Cause string `json:"cause,omitempty"`
	// Findings lists the causes of a stack that is blocked for several. Cause then counts them.
	Findings []string `json:"findings,omitempty"`
	Hint     string   `json:"hint,omitempty"` // something else that may be the cause
	Next     string   `json:"next,omitempty"`
	// CausedBy is the subject of the concern that this one only follows from, which lists it under Affects.
	CausedBy string   `json:"causedBy,omitempty"`
	Affects  []string `json:"affects,omitempty"`

	// Inherited marks a stack's copy of its source's concern, for readers who do not see the source.
	Inherited bool `json:"-"`

	advice      string   // the [state.Reason.Next] of Message
	named       []string // the stacks that Message names, if there may be several
	isDependent bool     // it only waits for a dependency
	awaitsStack bool     // that dependency is another stack
	site        string   // the URL that fails
	blamedTask  string   // the task whose failure it waits for
	users       []string // see [Notice.Users]
	follows     string   // the subject of its direct cause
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

// Evidence is everything that concerns are derived from. Its times are wall times.
type Evidence struct {
	Now        time.Time
	Stacks     []reconcile.StackStatus
	Sources    []SourceStatus
	Nodes      []NodeInfo
	Conditions []state.Reason // outages of the whole cluster
	Notices    []Notice
	Network    []reconcile.NetworkNotice
}

// EvidenceIn returns the evidence in a view. It lacks the quorum and the notices of features.
func EvidenceIn(v *state.View, now time.Time) Evidence {
	st, _ := statusOf(v, Caller{}, "") // only a named stack can fail
	return Evidence{
		Now: now, Stacks: st.Stacks, Sources: st.Sources, Nodes: nodesOf(v), Network: reconcile.NetworkNotices(v),
	}
}

// GatherEvidence returns all the evidence that a node has.
func GatherEvidence(v *state.View, backend Backend) Evidence {
	e := EvidenceIn(v, time.Now())
	e.Conditions, e.Notices = clusterConditions(v, backend, quorumOf(v, backend), Caller{}), noticesOf(v, backend)
	return e
}

// maxConcernMessage limits a message, in bytes. Messages quote programs, registries and other nodes.
const maxConcernMessage = 2000

// Concerns returns everything that is not as it should be, most serious first. It is the only place that
// decides this: commands, the web UI, notifications and metrics filter and format its result.
func Concerns(e Evidence) []Concern {
	all := []Concern{}
	for _, why := range e.Conditions {
		all = append(all, newConcern(ConcernCluster, "cluster", SeverityCritical, why))
	}
	for _, n := range e.Nodes {
		all = append(all, nodeConcerns(n, e)...)
	}
	all = append(all, unjoinedNodeConcerns(e)...)
	for _, s := range e.Sources {
		all = append(all, sourceConcerns(s)...)
	}
	for _, s := range e.Stacks {
		all = append(all, stackConcerns(s, e.Sources)...)
	}
	for _, n := range e.Notices {
		all = append(all, n.concern())
	}
	for _, n := range e.Network {
		c := newConcern(ConcernCluster, "cluster", SeverityWarning, n.Reason)
		c.named = n.Stacks
		if c.Reason == reconcile.ReasonBalancingDisabled {
			c.Severity = SeverityInfo
		}
		all = append(all, c)
	}
	sourceOf := map[string]string{}
	for _, s := range e.Stacks {
		sourceOf[s.Name] = s.Source
	}
	for i := range all {
		c := &all[i]
		c.Source, c.Message = cmp.Or(c.Source, sourceOf[c.Stack]), clip(c.Message, maxConcernMessage)
		if IsPreviewSource(c.Source) { // a broken preview is no outage
			c.Severity = c.Severity.atMost(SeverityError)
		}
		if _, advice := c.splitMessage(); c.Action == "" && advice == "" && c.Reason != "" && c.Severity != SeverityInfo {
			c.Action = "see `gitopsctl explain " + c.Reason + "`"
			if c.IsCrash() {
				c.Action = state.TraitsOf(c.Reason).Next(c.Subject)
			}
		}
		*c = c.Described()
	}
	sortConcerns(all)
	traceCauses(all, e.Stacks)
	traceExpiries(all)
	adviseOnStalledBackends(all, e.Stacks)
	hintAtOwnChange(all, e.Stacks)
	attributeCauses(all)
	return all
}

// lowerPreviews keeps the problems of previews from failing the status of the cluster.
func lowerPreviews(all []Concern) {
	for i := range all {
		if IsPreviewSource(all[i].Source) {
			all[i].Severity = all[i].Severity.atMost(SeverityWarning)
		}
	}
	sortConcerns(all)
}

func sortConcerns(all []Concern) {
	slices.SortStableFunc(all, func(a, b Concern) int {
		return cmp.Or(b.Severity.rank()-a.Severity.rank(), a.kindRank()-b.kindRank())
	})
}

func newConcern(kind ConcernKind, subject string, severity Severity, why state.Reason) Concern {
	return Concern{Kind: kind, Subject: subject, Reason: why.ID, Severity: severity, Message: why.Message, advice: why.Next}
}

// ReasonRoutePending is the notice of a route whose port or certificate is not confirmed yet. It either disappears or
// turns into a problem, so `sync --wait` waits for it.
const ReasonRoutePending = "route.pending"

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
}

func (n Notice) concern() Concern {
	c := newConcern(ConcernFeature, cmp.Or(n.Stack, "cluster"), cmp.Or(n.Severity, SeverityWarning), n.Reason)
	c.Stack, c.Task, c.Action, c.Since = n.Stack, n.Task(n.Stack), n.Action, n.Since
	c.Volume = n.Volume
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

// OlderConcerns derives the concerns from the status of a daemon that does not report any.
func OlderConcerns(st Status, stack string) []Concern {
	e := Evidence{Stacks: st.Stacks, Sources: st.Sources}
	for _, why := range st.Conditions {
		if why.ID != ReasonStackMissing {
			e.Conditions = append(e.Conditions, why)
		}
	}
	for _, why := range st.Notices {
		e.Notices = append(e.Notices, Notice{Stack: stack, Reason: why})
	}
	return selectConcerns(Concerns(e), Caller{}, st.Stacks, stack != "")
}

// hiddenProblem replaces messages that name nodes and sources, which a scoped caller may not list.
func hiddenProblem(id string) state.Reason {
	const next = "contact an administrator"
	return state.Reason{ID: id, Message: "a cluster-wide problem may affect your stacks: " + next, Next: next}
}

// selectConcerns returns the concerns that a caller may see. If the caller is scoped or asked for one stack, it
// keeps only those that affect the listed stacks.
func selectConcerns(all []Concern, caller Caller, listed []reconcile.StackStatus, isOneStack bool) []Concern {
	isScoped := len(caller.Stacks) > 0
	if !isScoped && !isOneStack {
		all = slices.DeleteFunc(all, func(c Concern) bool { return c.Inherited })
		attributeCauses(all)
		return all
	}
	stacks, sources, nodes := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, s := range listed {
		stacks[s.Name], sources[s.Source] = true, true
		for _, svc := range s.Services {
			for _, t := range svc.Tasks {
				nodes[t.NodeName] = nodes[t.NodeName] || t.Desired != state.DesiredStop && !t.Over()
			}
		}
	}
	out := []Concern{}
	for _, c := range all {
		isInherited := func(o Concern) bool {
			return o.Inherited && stacks[o.Stack] && o.Source == c.Source && o.Reason == c.Reason
		}
		listsSource := !isOneStack && c.Source != "" && caller.ownsSource(c.Source)
		switch {
		case listsSource && c.Inherited:
			continue
		case listsSource && c.Kind == ConcernSource:
		case c.Stack != "":
			if !stacks[c.Stack] {
				continue
			}
		case c.named != nil:
			if !slices.ContainsFunc(c.named, func(s string) bool { return stacks[s] }) ||
				slices.ContainsFunc(c.named, func(s string) bool { return !caller.sees(s) }) {
				continue
			}
		case c.Kind == ConcernSource:
			if !caller.ownsSource(c.Source) || !sources[c.Source] || slices.ContainsFunc(all, isInherited) {
				continue
			}
			c.Severity = c.Severity.atMost(SeverityWarning) // the stack itself runs as it should
		case c.Kind == ConcernNode && !nodes[c.Node]:
			continue
		case isScoped && (c.Kind == ConcernFeature || !c.Severity.AtLeast(SeverityError)):
			continue
		case isScoped && c.Reason != ReasonNoLeader:
			c = newConcern(ConcernCluster, "cluster", c.Severity, hiddenProblem(c.Reason))
			c = c.Described()
			if slices.ContainsFunc(out, func(o Concern) bool { return o.Reason == c.Reason && o.Stack == "" }) {
				continue
			}
		}
		out = append(out, c)
	}
	sortConcerns(out)
	attributeCauses(out)
	return out
}
