package api

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file gathers what package verdict needs, from a view or from the status of a daemon.

// Evidence is everything that concerns are derived from. Its times are wall times.
type Evidence struct {
	Now        time.Time
	Stacks     []status.StackStatus
	Sources    []SourceStatus
	Nodes      []NodeInfo
	Conditions []state.Reason // outages of the whole cluster
	Notices    []Notice
	Network    []status.NetworkNotice
}

// EvidenceIn returns the evidence in a view. It lacks the quorum and the notices of features.
func EvidenceIn(v *state.View, now time.Time) Evidence {
	st, _ := statusOf(v, Caller{}, "") // only a named stack can fail
	return Evidence{
		Now: now, Stacks: st.Stacks, Sources: st.Sources, Nodes: nodesOf(v), Network: status.NetworkNotices(v),
	}
}

// GatherEvidence returns all the evidence that a node has.
func GatherEvidence(v *state.View, backend Backend) Evidence {
	e := EvidenceIn(v, time.Now())
	e.Conditions, e.Notices = clusterConditions(v, backend, quorumOf(v, backend), Caller{}), noticesOf(v, backend)
	return e
}

// Concerns returns everything that is not as it should be, most serious first.
func Concerns(e Evidence) []Concern {
	in := verdict.Evidence{Now: e.Now, Stacks: e.Stacks, Conditions: e.Conditions, Notices: e.Notices, Network: e.Network}
	for _, s := range e.Sources {
		in.Sources = append(in.Sources, verdict.Source{
			Name: s.Name, Waiting: s.Waiting, Trouble: s.Trouble, Problems: s.Problems, Checks: s.Checks,
		})
	}
	for _, n := range e.Nodes {
		n.Unheard = n.Unheard || n.Silent
		in.Nodes = append(in.Nodes, n.Node)
	}
	return verdict.Concerns(in)
}

// Assess returns the concerns in the evidence of a view, and the verdict on each of its stacks. It updates their health.
func Assess(v *state.View, e Evidence) ([]Concern, []Verdict) {
	concerns := Concerns(e)
	return concerns, verdict.Verdicts(v, e.Stacks, concerns)
}

// VerdictIn returns the verdict on one stack. The backend supplies the notices of features, and may be nil.
func VerdictIn(v *state.View, backend Backend, stack string) Verdict {
	_, verdicts := Assess(v, Evidence{Stacks: []status.StackStatus{*stackStatus(v, stack)}, Notices: noticesOf(v, backend)})
	return verdicts[0]
}

// stackStatus has only the name if the stack does not exist.
func stackStatus(v *state.View, name string) *status.StackStatus {
	status, _ := status.OfStack(v, name)
	status.Name = name
	return &status
}

func (st Status) find(stack string) *status.StackStatus {
	if i := slices.IndexFunc(st.Stacks, func(s status.StackStatus) bool { return s.Name == stack }); i >= 0 {
		return &st.Stacks[i]
	}
	return nil
}

// VerdictOf returns the verdict on a stack of the status. One that it does not list has been removed.
func (st Status) VerdictOf(stack string) Verdict {
	if i := slices.IndexFunc(st.Verdicts, func(v Verdict) bool { return v.Stack == stack }); i >= 0 {
		return st.Verdicts[i]
	}
	return Verdict{Progress: Progress{Stack: stack, End: EndRemoved}}
}

// AppliedProgress returns how far a stack is with its applied release, even if it is pinned or a newer one is held.
func (st Status) AppliedProgress(stack string) Progress {
	if s := st.find(stack); s != nil {
		return verdict.AppliedProgress(st.VerdictOf(stack).Progress, s)
	}
	return st.VerdictOf(stack).Progress
}

// Hold returns the ending of the source's newest revision if that is held as a whole, or else no ending.
func (s SourceStatus) Hold() Progress {
	p := verdict.SourceHold(s.Waiting, s.Trouble)
	p.Revision = s.Seen
	return p
}

func (c Caller) audience(isOneStack bool) verdict.Audience {
	return verdict.Audience{IsScoped: len(c.Stacks) > 0, IsOneStack: isOneStack, Sees: c.sees, OwnsSource: c.ownsSource}
}

// journey tracks the stacks of a source toward one revision. It waits for the release that each stack had as its target
// at the start. A newer revision supersedes that release.
type journey struct {
	source   string
	stack    string // empty = all of the source
	revision manifest.Revision
	caller   Caller            // limits the stacks to its scope
	targets  map[string]string // stack -> awaited release; "" = none
}

// poll returns the progress of each stack, and whether all have finished.
func (j *journey) poll(v *state.View) (all []Progress, done bool) {
	if j.targets == nil {
		j.targets = map[string]string{}
		for name, e := range v.Stacks.All() {
			if e.Value.Source == j.source && (j.stack == "" || name == j.stack) && j.caller.sees(name) {
				j.targets[name] = verdict.AwaitedRelease(&e.Value)
			}
		}
	}
	all = []Progress{}
	for _, name := range state.Keys(j.targets) {
		all = append(all, verdict.ProgressToward(v, stackStatus(v, name), j.revision, j.targets[name]))
	}
	return all, !slices.ContainsFunc(all, func(p Progress) bool { return p.End == "" })
}
