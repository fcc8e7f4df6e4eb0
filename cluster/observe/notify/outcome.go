package notify

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file lets the outcome of a deployment stand for the messages around it. A webhook gets them all.

// deployPrefix starts the subject of a stack's outcomes.
const deployPrefix = "deploy/"

// outcomeLag covers the time between a change and the pass or decision that follows it.
const outcomeLag = 5 * time.Second

// commitBehind returns the commit that has ended the block of a source, or "" for any other incident.
func (p *pass) commitBehind(in *incident) string {
	if p.to.Type == api.NotifyWebhook || catalog.Lookup(in.Reason).Fault == catalog.FaultOutside {
		return ""
	}
	return p.accepted[in.Subject]
}

// awaitsOutcome reports whether the commit that has ended the block of a source is still being deployed.
func (p *pass) awaitsOutcome(in *incident) bool { return p.isDeploying[p.commitBehind(in)] }

// endsWithOutcome reports whether a problem went during a deployment whose message the destination gets. That implies the
// end of a block or stall. The end of anything else is added to the message, if it is still queued and has room.
func (p *pass) endsWithOutcome(in *incident) bool {
	commit := p.commitBehind(in)
	isBehind := func(o occurrence) bool {
		isOwn := o.Stack == in.Stack || commit != "" && o.Commit == commit
		isDuring := in.Absent.After(o.at.Add(-o.length-outcomeLag)) && in.Absent.Before(o.at.Add(outcomeLag))
		return isOwn && isDuring && p.to.accepts(o.notification)
	}
	if p.to.Type == api.NotifyWebhook || !slices.ContainsFunc(p.outcomes, isBehind) {
		return false
	}
	if in.Sent.Kind == kindBlocked || in.Sent.Recovery == "" {
		return true
	}
	t := p.topics[deployPrefix+in.Stack]
	if len(t.Pending) == 0 {
		return false
	}
	outcome, recovery := &t.Pending[len(t.Pending)-1], p.recoveryOf(in)
	joined := strings.TrimSpace(recovery.Title+". "+recovery.Message) + "\n" + outcome.Message
	if len(joined) > maxText { // the advice at its end would be cut
		return false
	}
	outcome.Message = joined
	*outcome = outcome.sanitized()
	return true
}

// hasSentOutage reports whether the destination knows of a failing service of a stack, whose incident is in some phases.
func (p *pass) hasSentOutage(stack string, phases phase) bool {
	for _, in := range p.topics[healthPrefix+stack].Incidents {
		if in.is(phases) {
			return true
		}
	}
	return false
}

// maxRecoveryWait is how long the message of a deployment waits for the end of a crash loop.
const maxRecoveryWait = time.Minute

// mayHaveRecovered reports whether a stack fails only because its ready tasks have crashed a moment ago.
func mayHaveRecovered(s *status.StackStatus, result api.Verdict) bool {
	return result.Failure != nil && slices.ContainsFunc(s.Services, func(svc status.ServiceStatus) bool {
		isCause := state.ServiceKey(s.Name, svc.Name) == result.Failure.Subject
		return isCause && svc.Reason.ID == catalog.TaskCrashLoop && svc.Ready >= svc.Desired
	})
}

// requestLag is the longest time from a command to the deployment that it causes.
const requestLag = time.Minute

// requestOf returns the command that has begun or aborted a deployment. It is empty if no user or several may have.
func requestOf(requests []state.Entry[state.Event], stack string, o *state.Outcome) (last state.Event) {
	for _, e := range requests {
		kind, isOwn := api.OperationKind(e.Value.Kind), e.Value.Stack == stack
		mayApply := isOwn || e.Value.Stack == ""
		// A rollback begins its deployment in the entry that records it.
		isBefore := e.At.Before(o.Started.Add(time.Second)) && o.Started.Sub(e.At) < requestLag
		isCause := false
		switch {
		case o.Reason.ID == catalog.RolloutAborted:
			isCause = isOwn && kind == api.OpAbort && !e.At.Before(o.Started) && !e.At.After(o.Ended)
		case !isBefore:
		case o.Trigger.IsValue():
			isValue := strings.HasPrefix(e.Value.Kind, "secret.") || strings.HasPrefix(e.Value.Kind, "var.")
			isCause = isValue && o.Trigger.Kind != state.TriggerValues && mayApply
		case o.Trigger.Kind == state.TriggerImage:
			isCause = kind == api.OpRefresh && mayApply
		default: // these begin it at once, so a commit soon afterward is not theirs
			isCommand := slices.Contains([]api.OperationKind{api.OpRollback, api.OpUnpin, api.OpRetry, api.OpResume, api.OpApprove}, kind)
			isCause = isCommand && isOwn && o.Started.Sub(e.At) < outcomeLag
		}
		if !isCause {
			continue
		}
		if last.Actor != "" && last.Actor != e.Value.Actor {
			return state.Event{}
		}
		last = e.Value
	}
	return last
}

// recentRequests returns the commands of users that may have caused an outcome that has yet to be queued.
func recentRequests(v *state.View) (all []state.Entry[state.Event]) {
	for _, e := range v.Events.All() {
		if e.Value.Reason.ID == control.ReasonByOperator && v.At.Sub(e.At) < 24*time.Hour {
			all = append(all, e)
		}
	}
	return all
}
