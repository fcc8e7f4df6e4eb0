package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
)

// This file has what code may ask about a reason. Use the methods instead of the fields: they also understand what
// was stored before log format 7.

// Cause is the part of a [Reason] that code may depend on, besides its ID. Every field is optional.
type Cause struct {
	Code    CauseCode `json:"code,omitempty"`
	Service string    `json:"service,omitempty"` // name of the service whose rollout or tasks it is about
	Task    string    `json:"task,omitempty"`    // ID of the task that is at fault
	// Container is the joined service in that task whose update has failed.
	Container string `json:"container,omitempty" since:"16"`
	// Summary is a few words that quote no program and no registry, so they may be published.
	Summary string `json:"summary,omitempty"`
	// Site is the [Site.URL] that fails.
	Site string `json:"site,omitempty" since:"10"`
	// Keep says how to keep the version that was rolled back automatically for this cause.
	Keep string `json:"keep,omitempty" since:"12"`
	// Proxy is the [Site.Proxy] through which it fails.
	Proxy string `json:"proxy,omitempty" since:"12"`
}

// CauseCode distinguishes causes that share a reason ID, and those of a stuck node.
type CauseCode string

// The cause codes.
const (
	CauseOtherStack     CauseCode = "other-stack"     // the failed dependency is another stack
	CauseOwnStack       CauseCode = "own-stack"       // it is a service of the same stack
	CauseJoined         CauseCode = "joined"          // a joined service fails, not its task
	CauseBackoff        CauseCode = "backoff"         // a container of a pod has exited, and waits for its restart
	CauseStackRollback  CauseCode = "stack-rollback"  // the whole stack rolls back because of one service
	CauseNeverPassed    CauseCode = "never-passed"    // a health check has used up its retries without ever passing
	CauseQuota          CauseCode = "quota"           // the quota of its stack keeps a task from being placed
	CauseNotReplicating CauseCode = "not-replicating" // the node is alive, but the log does not reach it
	CauseRuntime        CauseCode = "runtime"         // its container runtime does not answer
	CauseStorage        CauseCode = "storage"         // it cannot write or apply the log
	CauseSurvivedKill   CauseCode = "survived-kill"   // a process of the task has not ended after SIGKILL
	CauseImageAwaited   CauseCode = "image-awaited"   // a planned image is named after its commit, and CI has yet to push it
)

// Restate returns the reason with another message. It keeps the ID and the cause, and the next step if the new
// message still has it.
func (r Reason) Restate(format string, args ...any) Reason {
	r.Message = fmt.Sprintf(format, args...)
	if r.nextIndex() < 0 {
		r.Next = ""
	}
	return r
}

// Task returns the ID of the stack's task that is at fault, or "".
func (r Reason) Task(stack string) string {
	isOwn := func(id string) bool { return strings.HasPrefix(id, stack+"/") && IsTaskID(id) }
	if isOwn(r.Cause.Task) {
		return r.Cause.Task
	}
	if r.Cause.Code == CauseOtherStack { // in a cycle of dependencies, its message may quote a task of this one
		return ""
	}
	return sentence.FirstWord(r.Message, isOwn)
}

// Summary returns a few words about a failure that are safe to publish, or "".
func (r Reason) Summary() string {
	if r.Cause.Task != "" {
		return r.Cause.Summary
	}
	return cmp.Or(r.Cause.Summary, sentence.Summary(r.Message))
}

// Repeats reports whether the reason is about the same failure as another, and says at least as much.
func (r Reason) Repeats(other Reason) bool {
	if r.Cause.Service == "" || other.Cause.Service == "" {
		return sentence.Quotes(r.Message, other.Message)
	}
	if other.Cause.Code == "" { // a code only adds context
		r.Cause.Code = ""
	}
	r.Cause.Keep = other.Cause.Keep
	return r.ID == other.ID && (r.Cause == other.Cause || r.Message == other.Message)
}

// IsOfOtherStack reports whether the reason of a failed dependency is about another stack.
func (r Reason) IsOfOtherStack() bool {
	return r.Cause.Code == CauseOtherStack || r.Cause.Code == "" && sentence.IsOfOtherStack(r.Message)
}

// IsOfJoined reports whether the reason of a task is a failure of one of its joined services.
func (r Reason) IsOfJoined() bool {
	return r.Cause.Code == CauseJoined || r.Cause.Code == CauseBackoff || sentence.IsJoinedFailure(r.Message)
}

// HasStopped reports whether a joined service of the task is stopped on request.
func (r Report) HasStopped(joined string) bool {
	return slices.Contains(r.Stopped, joined) || r.Stopped == nil && sentence.SaysStopped(r.Reason.Message, joined)
}

// StuckBy returns why the node is stuck, or "" if it is not.
func (n *Node) StuckBy() CauseCode {
	switch {
	case n.Stuck == "":
		return ""
	case n.StuckCause != "":
		return n.StuckCause
	case n.Stuck == sentence.NotReplicating:
		return CauseNotReplicating
	case n.Stuck == sentence.RuntimeDown:
		return CauseRuntime
	}
	return CauseStorage
}
