// Package standbystatus describes standby copies to users: as API values, notices and refusals.
package standbystatus

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/backup/failover"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// All describes the standbys, apart from successors and those that are being deleted.
func All(v *state.View, now plan.Now) (all []api.Standby) {
	for _, e := range volumes.Standbys.All(v) {
		if e.Value.Phase != volumes.StandbyDropping && e.Value.Replaces == "" {
			all = append(all, statusOf(v, &e.Value, now))
		}
	}
	slices.SortStableFunc(all, func(a, b api.Standby) int {
		return cmp.Or(cmp.Compare(a.Stack, b.Stack), cmp.Compare(a.Service, b.Service), cmp.Compare(a.Slot, b.Slot),
			b.Taken.Compare(a.Taken))
	})
	return all
}

func statusOf(v *state.View, s *volumes.Standby, now plan.Now) api.Standby {
	last := s.Copy(v)
	out := api.Standby{
		ID: s.ID, Stack: s.Stack, Service: s.Service, Slot: s.Slot, From: v.NodeName(s.From()), To: nodeName(v, s.To),
		FromLost: nodes.IsLost(v, s.From()), Automatic: s.Policy.Automatic, Failure: s.Failure,
		Problem: s.Progress(v).Error, Taken: last.Taken, Sent: last.Sent, Pause: manifest.Duration(last.Pause),
	}
	out.FewServers, out.Switch = volumes.HasFewServers(v), s.Failover.Switch
	out.CanSwitch = s.Phase == volumes.StandbyCopying && failover.CheckSwitch(v, s) == ""
	out.FromMissing = s.IsActive() && !out.FromLost && s.IsOriginalMissing(v)
	out.Volumes = namesOf(s.Volumes)
	if !s.IsActive() {
		old, _ := volumes.StandbyReports.OnNode(s.From()).Get(v, s.ID)
		out.Taken, out.Loss, out.OldData = s.Failover.Taken, s.Failover.Loss, old.Value.OldData
		out.UndoneJobs = s.Failover.UndoneJobs
	} else if !last.Taken.IsZero() {
		out.Age, out.Loss = manifest.Duration(s.AgeAt(v, volumes.InstantOf(now))), manifest.Duration(s.Loss(v, now))
		out.BeforeRestore, out.UndoneJobs = s.IsBeforeRestore(v), failover.DescribeRuns(failover.UndoneRuns(v, s))
	}
	switch {
	case s.Phase == volumes.StandbyCatchingUp || s.Phase == volumes.StandbyPreparing || s.Phase == volumes.StandbyInstalling:
		out.State = api.StandbyFailingOver
	case !s.IsActive():
		out.State = api.StandbyFailedOver
	case s.To == "":
		out.State = api.StandbyMissing
		_, out.Problem = failover.ChooseNode(v, s)
	case last.Taken.IsZero():
		out.State, out.Problem = api.StandbyMissing, cmp.Or(out.Problem, "the first copy to "+out.To+" is not complete")
	case failover.CheckFailover(v, s) != "":
		out.State, out.Problem = api.StandbyBlocked, failover.CheckFailover(v, s)
	case out.BeforeRestore:
		out.State, out.Problem = api.StandbyStale, strings.TrimSuffix(failover.BeforeRestore+"; "+out.Problem, "; ")
	case out.Loss > s.Policy.MaxAge:
		out.State = api.StandbyStale
	default:
		out.State = api.StandbyCurrent
	}
	return out
}

// Notices returns the concerns about standbys.
func Notices(v *state.View, now plan.Now) (all []api.Notice) {
	covered := map[string]bool{}
	for _, e := range volumes.Standbys.All(v) {
		s := &e.Value
		if s.IsActive() && s.Replaces != "" {
			continue
		}
		if s.IsActive() || s.Phase == volumes.StandbyInstalling {
			for _, key := range append(workflow.ServicesOf(v, s.Volumes), state.ServiceKey(s.Stack, s.Service)) {
				covered[key] = true
			}
		}
		if n := escalate(s, NoticeOf(v, s, now), now); n.ID != "" {
			if v.Stacks.Ref(s.Stack) != nil { // old data outlives its stack
				n.Stack, n.Service = s.Stack, s.Service
			}
			all = append(all, n)
		}
	}
	for stack := range v.Stacks.All() {
		if !failover.HasPolicy(v, stack) {
			continue
		}
		for _, service := range state.Keys(failover.PoliciesOf(v, stack)) {
			if key := state.ServiceKey(stack, service); !covered[key] {
				n := noticef(catalog.StandbyMissing, "", "%s has no standby copy: it has no local data to copy yet", key)
				n.Stack, n.Service = stack, service
				all = append(all, n)
			}
		}
	}
	return all
}

// NoticeOf returns the notice of one standby, whose ID is empty if all is well.
func NoticeOf(v *state.View, s *volumes.Standby, now plan.Now) api.Notice {
	st, name := statusOf(v, s, now), s.Name()
	cause := ""
	if st.Problem != "" {
		cause = ": " + st.Problem
	}
	if next := s.Successor(v); next != nil && s.Phase == volumes.StandbyCopying {
		cause += "; a new copy is being made on " + v.NodeName(next.To)
		if failure := next.Progress(v).Error; failure != "" {
			cause += ", but " + failure
		}
	}
	switch {
	case (s.Phase == volumes.StandbyDropping || st.State == api.StandbyFailedOver) && cause != "":
		return noticef(catalog.StandbyCleanup, "", "%s cannot clean up after the standby of %s%s",
			v.NodeName(s.Worker()), name, cause)
	case s.Phase == volumes.StandbyRetiring || s.Phase == volumes.StandbyRetired:
		return retirementNotice(v, s, &st)
	case s.Phase == volumes.StandbyDropping || s.Phase == volumes.StandbyDiscarding:
		return api.Notice{}
	case isStalled(v, s):
		return stalledNotice(v, s)
	case st.State == api.StandbyFailingOver && st.Switch:
		if s.Phase == volumes.StandbyCatchingUp && s.Progress(v).Done {
			cause = " when its running jobs, its backups and its disruption budget allow"
		}
		return noticef(catalog.StandbyFailingOver, "", "%s is switching over from %s to %s%s", name, st.From, st.To, cause)
	case st.State == api.StandbyFailingOver:
		n := noticef(catalog.StandbyFailingOver, "", "%s is failing over from %s to %s%s", name, st.From, st.To, cause)
		n.Severity = api.SeverityError
		return n
	}
	return copyNotice(v, s, now, &st, cause)
}

// retirementNotice is about the old data, after a failover.
func retirementNotice(v *state.View, s *volumes.Standby, st *api.Standby) api.Notice {
	switch {
	case s.Phase == volumes.StandbyRetiring && st.Switch && !st.FromLost:
		return api.Notice{}
	case s.Phase == volumes.StandbyRetiring && !st.FromLost:
		return noticef(catalog.StandbyFailedOver, "", "%s; %s is setting its old data aside", failover.DescribeFailover(v, s), st.From)
	case s.Phase == volumes.StandbyRetiring:
		return noticef(catalog.StandbyFailedOver, "", "%s; %s keeps its old data aside when it returns",
			failover.DescribeFailover(v, s), st.From)
	case len(st.OldData) == 0:
		return noticef(catalog.StandbyFailedOver, "to end this warning, run `gitopsctl standby discard "+s.ID+"`",
			"%s; %s did not find the old data, which is at the volume's path if its disk returns",
			failover.DescribeFailover(v, s), st.From)
	}
	return noticef(catalog.StandbyFailedOver, "when you no longer need it, run `gitopsctl standby discard "+s.ID+"`",
		"%s; the old data is on %s in %s", failover.DescribeFailover(v, s), st.From, state.ListSome(st.OldData))
}

// copyNotice says what would keep a standby from taking over, or that it should.
func copyNotice(v *state.View, s *volumes.Standby, now plan.Now, st *api.Standby, cause string) api.Notice {
	name := s.Name()
	switch {
	case st.State == api.StandbyMissing && !blocksNewStandby(v, s):
		return noticef(catalog.StandbyMissing, adviseWithoutCopy(v, s, st), "%s has no standby copy%s", name, cause)
	case st.State == api.StandbyMissing, st.State == api.StandbyBlocked:
		return blockedNotice(v, s, st, cause)
	case st.CanSwitch && s.Failure != "" && failover.IsDrained(v, s.From()):
		return noticef(catalog.StandbyAbandoned, "to run it there meanwhile, run `gitopsctl node resume "+st.From+"`",
			"%s has not switched over from the drained node %s, and will try again: %s", name, st.From, s.Failure)
	case st.BeforeRestore && st.FromLost:
		return noticef(catalog.StandbyStale, adviseWithoutCopy(v, s, st)+"; to undo the restore instead, run `gitopsctl failover "+name+"`",
			"%s does not fail over by itself: %s", name, failover.BeforeRestore)
	case st.BeforeRestore:
		return noticef(catalog.StandbyStale, "", "%s needs a new standby pass%s", name, cause)
	case st.FromLost || st.FromMissing:
		return availableNotice(v, s, now, st)
	case st.State == api.StandbyStale:
		return noticef(catalog.StandbyStale, "", "the standby copy of %s on %s is older than %s%s", name, st.To, s.Policy.MaxAge, cause)
	case s.Progress(v).Failures >= failover.MaxFailures:
		return noticef(catalog.StandbyFailing, "", "the last passes of %s to %s have failed, so a failover would lose %s of writes%s",
			name, st.To, failover.CountSeconds(st.Loss), cause)
	}
	return api.Notice{}
}

func adviseWithoutCopy(v *state.View, s *volumes.Standby, st *api.Standby) string {
	if !st.FromLost {
		return ""
	}
	advice := "if " + st.From + " is lost for good, "
	if volumes.HasSnapshot(v, state.ServiceKey(s.Stack, s.Service)) {
		advice += "restore a backup with `gitopsctl volume restore " + s.Stack + " --node-lost`, or "
	}
	return advice + "start empty with " + forgetCommands(s.Volumes.On(s.From()))
}

// blocksNewStandby reports whether a standby of other volumes than its service has now is kept as a last copy.
func blocksNewStandby(v *state.View, s *volumes.Standby) bool {
	return failover.IsLastCopy(v, s) && failover.HaveVolumesChanged(v, s)
}

func blockedNotice(v *state.View, s *volumes.Standby, st *api.Standby, cause string) api.Notice {
	action := ""
	if n := v.Nodes.Ref(s.To); n != nil && n.Value.Availability != state.Active {
		action = "when " + st.To + " can run tasks, run `gitopsctl node resume " + st.To + "`"
	}
	if blocksNewStandby(v, s) {
		kept := failover.LastCopies(v, s)
		cause += ", and it gets no new standby while this one may hold all that is left of " + state.ListSome(namesOf(kept))
		action = "bring that data back on " + st.From + ", or give it up with " + forgetCommands(kept)
	}
	return noticef(catalog.StandbyBlocked, action, "%s cannot fail over%s", s.Name(), cause)
}

// availableNotice offers the failover of a standby whose original is lost or missing.
func availableNotice(v *state.View, s *volumes.Standby, now plan.Now, st *api.Standby) api.Notice {
	cause := ""
	if s.Policy.Automatic && st.FromMissing {
		cause = "; it does not fail over by itself, because the disk of " + st.From + " may only need to be mounted"
	} else if s.Policy.Automatic {
		cause = "; it does not fail over by itself: " + cmp.Or(failover.CheckAutomatic(v, now, s), s.Failure, "not yet")
	}
	if len(st.UndoneJobs) > 0 {
		cause = ", perhaps also those of the job " + strings.Join(st.UndoneJobs, " and of ") + cause
	}
	action := "bring back " + st.From + " and its data to lose nothing, or run `gitopsctl failover " + s.Name() + "`"
	return noticef(catalog.StandbyAvailable, action, "%s has a standby copy on %s that lacks at most %s of writes%s",
		s.Name(), st.To, failover.CountSeconds(st.Loss), cause)
}

// ServerNotices warns about each service whose standby depends on a single machine.
func ServerNotices(v *state.View) (all []api.Notice) {
	for stack := range v.Stacks.All() {
		for _, service := range state.Keys(failover.PoliciesOf(v, stack)) {
			if why := volumes.CheckStandbyServers(v, state.ServiceKey(stack, service)); why.ID != "" {
				all = append(all, api.Notice{Stack: stack, Service: service, Reason: why})
			}
		}
	}
	return all
}

func noticef(id, action, format string, args ...any) api.Notice {
	return api.Notice{Reason: state.Reason{ID: id, Message: fmt.Sprintf(format, args...)}, Action: action}
}

func namesOf(volumes []state.Volume) (names []string) {
	for _, vol := range volumes {
		names = append(names, vol.Name)
	}
	return names
}

func nodeName(v *state.View, id string) string {
	if id == "" {
		return ""
	}
	return v.NodeName(id)
}
