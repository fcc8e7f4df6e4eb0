package verdict

import (
	"cmp"
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Ending is the final result of a stack's progress toward a revision.
type Ending string

// The endings. The first five are those of state.OutcomeKind. An empty one means that the stack is still in progress.
const (
	EndDeployed   Ending = Ending(state.Deployed)
	EndRolledBack Ending = Ending(state.RolledBack)
	EndSuperseded Ending = Ending(state.Superseded)
	EndAborted    Ending = Ending(state.Aborted)
	EndStalled    Ending = Ending(state.Stalled)
	EndBlocked    Ending = "Blocked"   // by policy, signature, budget or approval; or a canary awaits an operator
	EndFailed     Ending = "Failed"    // it does not render
	EndSuspended  Ending = "Suspended" // suspended by an operator or by its settings
	EndPinned     Ending = "Pinned"    // an operator rolled the stack back
	EndRemoved    Ending = "Removed"   // the revision no longer names it, and nothing of it is left
)

// Progress is how far a stack is on its way to a revision.
type Progress struct {
	Stack    string            `json:"stack"`
	Revision manifest.Revision `json:"revision"`
	End      Ending            `json:"end,omitempty"`
	To       manifest.Revision `json:"to,omitzero"` // for EndRolledBack: the revision that it returned to
	Reason   state.Reason      `json:"reason,omitzero"`
	Services int               `json:"services"`
	// The numbers of desired, updated and ready tasks. During a rollout they refer to its revision.
	Desired int `json:"desired"`
	Updated int `json:"updated"`
	Ready   int `json:"ready"`
	// Change names what was deployed, unless that is a commit.
	Change string `json:"change,omitempty"`
	// After a rollback, StillNew lists the services that keep the new version, and Next is the next step.
	StillNew string `json:"stillNew,omitempty"`
	Next     string `json:"next,omitempty"`
	// IsWatched is set while every task of the new version is ready, and the deployment could still fail.
	IsWatched bool `json:"watched,omitempty"`
	// KeepsFor is how long the tasks from before a blue-green switch are still kept, if the deployment waits for nothing
	// else, and no hook, service or stack waits for it.
	KeepsFor manifest.Duration `json:"keepsFor,omitzero"`
	// After a failed update, these are as in its [Concern].
	Update string `json:"update,omitempty"`
	Commit string `json:"commit,omitempty"`
	Now    string `json:"now,omitempty"`
	// Label is what people read instead of End, if that would mislead them.
	Label string `json:"label,omitempty"`
	// Versions lists the commit of each changed service after a partial rollback.
	Versions string `json:"versions,omitempty"`
	// LeftOut lists what a deployed stack does not run as Git has it.
	LeftOut string `json:"leftOut,omitempty"`
}

// Describe returns the ending for people.
func (p Progress) Describe() string { return cmp.Or(p.Label, string(p.End)) }

// endWith copies the result of a deployment.
func (p *Progress) endWith(o state.Outcome) {
	p.End = Ending(o.Kind)
	p.Label = LabelOfOutcome(o)
	p.Change = o.Trigger.String()
	if o.Reason.ID != "" {
		p.Reason = o.Reason
	}
	if o.Kind == state.RolledBack {
		p.To = o.To
		p.Next = joinAdvice(deployment.NextStep(p.Stack, o), o.Reason.Cause.Keep)
	}
	if o.Kind == state.Stalled && hasTaskFailed(o.Reason.ID) {
		p.Next = adviseOnStall(p.Stack, o)
	}
}

// hasTaskFailed reports whether a reason is about a task whose program has failed.
func hasTaskFailed(reason string) bool {
	return catalog.Lookup(reason).Is(catalog.ClassCrash) || reason == catalog.TaskAttempts || reason == catalog.RolloutDeadline
}

// adviseOnStall returns the next step for a deployment that has stalled, because a task has failed.
func adviseOnStall(stack string, o state.Outcome) string {
	if o.Trigger.IsValue() {
		return deployment.NextStep(stack, o)
	}
	return "push a fix, or run `gitopsctl retry " + stack + "` if the commit is right"
}

// endings word those that need attention.
var endings = map[Ending]struct {
	severity Severity
	headline string
}{
	EndRolledBack: {SeverityError, "was rolled back"},
	EndAborted:    {SeverityError, "was rolled back on request"},
	EndStalled:    {SeverityError, "has stalled"},
	EndBlocked:    {SeverityError, "is blocked"},
	EndFailed:     {SeverityError, "cannot be deployed"},
	EndSuspended:  {SeverityWarning, "is suspended"},
	EndPinned:     {SeverityWarning, "is pinned"},
}

// Explained returns the cause of an ending and the next step. It has a title and a severity if it needs attention.
func (p Progress) Explained() Concern {
	c := Concern{Subject: p.Stack, Stack: p.Stack, Reason: p.Reason.ID, Hint: describeStillNew(p.Stack, p.StillNew, p.Versions)}
	c.Update, c.Commit, c.Now = p.Update, p.Commit, p.Now
	c.quote("", p.Reason)
	c = c.Described()
	if p.End == EndStalled && p.Update != "" && p.Next != "" {
		c.Next = p.Next
	} else if c.Next == "" || p.Change != "" {
		c.Next = joinAdvice(c.Next, p.Next)
	}
	c.Severity, c.Title = p.headline()
	if p.End == EndRolledBack {
		c.Next = joinAdvice(cmp.Or(c.Next, "push a fix to try again"), p.Reason.Cause.Keep)
	} else if c.Severity == SeverityError && c.Reason != "" {
		c.Next = cmp.Or(c.Next, "see `gitopsctl explain "+c.Reason+"`")
	}
	return c
}

func (p Progress) headline() (Severity, string) {
	ending, needsAttention := endings[p.End]
	subject := cmp.Or(p.Stack, fmt.Sprintf("commit %.8s", p.Revision.Commit))
	switch {
	case p.Reason.ID == catalog.StackPinned: // it may match Git now, but it will not follow the next commit
		ending = endings[EndPinned]
	case !needsAttention:
		return "", ""
	case p.Label == LabelPartlyRolledBack:
		ending.headline = headlinePartlyRolledBack
	case p.Label == LabelCanaryFailing:
		return SeverityError, subject + " has a failing canary"
	case p.Reason.Is(catalog.ClassStep):
		return SeverityWarning, subject + " is waiting for promotion"
	}
	if p.Change != "" && (p.End == EndRolledBack || p.End == EndStalled) {
		subject += ": " + p.Change
	}
	return ending.severity, subject + " " + ending.headline
}

func describeStillNew(stack, services, versions string) string {
	if services == "" {
		return ""
	}
	if versions != "" {
		services += " (" + versions + ")"
	}
	return "still on the new version: " + services + "; `gitopsctl rollback " + stack + "` returns the whole stack"
}
