package plan

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/disk/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file protects a copy while its original cannot be read.

// reasonByOperator is why `volume rm`, which has asked about the last copy, deletes a volume.
const reasonByOperator = "person"

// confirmTimeout is how long an unwanted copy is kept if passes fail although From is not lost and has its data.
const confirmTimeout = 10 * time.Minute

// CopyOf returns a standby that has a complete copy of a volume, or nil.
func CopyOf(v *state.View, vol state.Volume) *Standby {
	for _, e := range Standbys.All(v) {
		s := &e.Value
		isUsable := s.IsActive() && s.Replaces == "" && !s.Copy(v).Taken.IsZero()
		if isUsable && s.From() == vol.Node && s.Volumes.Overlaps(workflow.Group{vol}) {
			return s
		}
	}
	return nil
}

// isOriginalMissing reports whether From has reported that it does not find some of the data.
func (s *Standby) isOriginalMissing(v *state.View) bool {
	return slices.ContainsFunc(s.Volumes, func(vol state.Volume) bool { return volumeid.IsMissing(v, vol) })
}

// isLastCopy reports whether the copy may be all that is left of a volume that nobody has given up.
func (s *Standby) isLastCopy(v *state.View) bool { return len(s.lastCopies(v)) > 0 }

// lastCopies returns those volumes.
func (s *Standby) lastCopies(v *state.View) []state.Volume {
	isLost := nodes.IsLost(v, s.From())
	return slices.DeleteFunc(slices.Clone(s.Volumes), func(vol state.Volume) bool {
		return !isKept(v, vol) || !isLost && !volumeid.IsMissing(v, vol)
	})
}

// isKept reports whether nobody has given a volume up. A prune can be reverted, so it does not count.
func isKept(v *state.View, vol state.Volume) bool {
	e := v.Volumes.Ref(workflow.Key(vol))
	return e != nil && (e.Value.Removing == nil || e.Value.Removing.ID != reasonByOperator)
}

// isDispensable reports whether a copy that no stack asks for may be deleted. From may have failed without anyone
// knowing yet, so that takes one more pass, which proves that the original is there.
func (p *planner) isDispensable(s *Standby) bool {
	last := s.Copy(p.v)
	if last.Taken.IsZero() || nodes.IsLost(p.v, s.To) ||
		!slices.ContainsFunc(s.Volumes, func(vol state.Volume) bool { return isKept(p.v, vol) }) {
		return true
	}
	if s.Unwanted.IsZero() {
		s.Unwanted = p.now.Log
		return false
	}
	return !last.Began.Before(s.Unwanted) || p.hasPassed(s.Unwanted.Add(confirmTimeout))
}

// GuardLastCopy refuses an operation that gives up a volume, and with it the last reachable copy, unless the operation
// names that copy.
func GuardLastCopy(v *state.View, op api.Operation) error {
	e, _ := v.Volumes.Get(op.Volume)
	s := CopyOf(v, e.Value)
	if s == nil || !s.isLastCopy(v) || op.DropCopy == s.ID {
		return nil
	}
	err := api.Conflictf("this gives up the standby copy of %s on %s from %s, which is the last reachable copy of %s "+
		"(`gitopsctl failover %[1]s` would use it)", s.Name(), v.NodeName(s.To),
		s.Copy(v).Taken.UTC().Format(time.RFC3339), e.Value.Name)
	err.Reason, err.Names = api.ReasonLastCopy, []string{s.ID}
	return err
}
