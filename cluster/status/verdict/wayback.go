package verdict

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
)

// This file chooses the way back from a failed update. No stored reason offers a restore, because its cost depends on
// what clients have got since.

// IsUp reports whether a stack may be acknowledging writes. One site that does not fail is enough, because a rollback
// with data restores the whole stack. Without sites, its ready tasks decide.
func IsUp(s *status.StackStatus) bool {
	cutOff := callersOfDownData(s) // their sites may not have been requested since
	serves := func(site state.Site) bool {
		key := state.ServiceKey(s.Name, site.Service)
		isProxy := slices.ContainsFunc(s.Sites, func(other state.Site) bool { return other.Proxy == key })
		canServe := findService(s, site.Service).Ready > 0 && !slices.Contains(cutOff, site.Service)
		return site.Grade != state.SiteFailing && canServe && !isProxy
	}
	if len(s.Sites) > 0 {
		return slices.ContainsFunc(s.Sites, serves)
	}
	isOpen := func(svc status.ServiceStatus) bool {
		sharesData := func(u status.Update) bool { return slices.Contains(u.OtherClients, svc.Name) && !IsJob(&svc) }
		return svc.Ready > 0 && (len(svc.Ports) > 0 || slices.ContainsFunc(s.Updates, sharesData))
	}
	isMissing := func(svc status.ServiceStatus) bool { return isDown(&svc, nil) }
	return slices.ContainsFunc(s.Services, isOpen) || !slices.ContainsFunc(s.Services, isMissing)
}

// callersOfDownData returns the services that need an updated one with a checkpoint, if all those are down.
func callersOfDownData(s *status.StackStatus) (callers []string) {
	for i := range s.Updates {
		u := &s.Updates[i]
		if !u.Checkpoint.IsZero() && !isDown(findService(s, u.Service), nil) {
			return nil
		}
		callers = append(callers, u.Callers...)
	}
	return callers
}

// LosslessCommand returns the quoted command that undoes the latest change of a stack, and keeps all writes.
func LosslessCommand(s *status.StackStatus) string {
	f, _ := findFailure(s, s.Outcome.Reason.Cause.Service)
	f.stack = s
	return f.losslessCommand()
}

// wayBack returns the advice that undoes a failed update. While the stack is up, its first command keeps all writes.
func (f failure) wayBack() string {
	restore := f.adviseRestore()
	switch {
	case restore == "":
		return "run " + f.losslessCommand()
	case IsUp(f.stack):
		return "run " + f.losslessCommand() + ", which keeps all writes; if pages still fail, " + restore
	case f.Phase == status.UpdateUndone: // the old version has already failed on that data
		return restore
	}
	return restore + "; " + f.losslessCommand() + " keeps the data as it is, which the old version may be unable to read"
}

// losslessCommand prefers abort, which does not pin the stack. That ends only an unfinished rollout, and no failed job.
func (f failure) losslessCommand() string {
	isUnfinished := f.Phase == status.UpdateOpen || f.Phase == status.UpdateMigrating
	if isUnfinished && findService(f.stack, f.Service).Step != state.StepDone && f.failedJob() == "" {
		return Step{Kind: stepAbort, Stack: f.stack.Name, Service: f.Service}.command()
	}
	return f.rollback(StepRollback).command()
}

// adviseRestore returns the step that takes the data back too, with what it loses, or "" if there is no copy.
func (f failure) adviseRestore() string {
	others := ""
	if f.OtherWriters != "" {
		others = ", also those of " + f.OtherWriters
	}
	switch {
	case f.stack.Outcome.Trigger.IsValue():
		return ""
	case len(f.Lacks) > 0:
		return "restore a backup: " + state.ListSome(f.Lacks) + ", so " + f.rollback(stepRollbackPartial).command() +
			" restores only the rest, which may not work alone, and sets aside its newer writes" + others
	case f.Checkpoint.IsZero():
		return ""
	}
	return "run " + f.rollback(StepRollbackData).command() + ", which sets aside the writes since " + f.copyTime() + others
}

// mentionCopy returns the advice after a rollback that has left the data alone, or "". It names no command that loses
// writes, because its concern may stay for weeks.
func (f failure) mentionCopy() string {
	if f.Checkpoint.IsZero() {
		return ""
	}
	return "if the old version needs its data of " + f.copyTime() + ", see `gitopsctl rollback --help`"
}

func (f failure) copyTime() string { return f.Checkpoint.UTC().Format(time.RFC3339) }

func (f failure) rollback(kind StepKind) Step {
	return Step{Kind: kind, Stack: f.stack.Name, Revision: f.Back}
}
