package failover

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/identity"
)

// This file protects a copy while its original cannot be read.

// reasonByOperator is why `volume rm`, which has asked about the last copy, deletes a volume.
const reasonByOperator = "person"

// confirmTimeout is how long an unwanted copy is kept if passes fail although From is not lost and has its data.
const confirmTimeout = 10 * time.Minute

// CopyOf returns a standby that has a complete copy of a volume, or nil.
func CopyOf(v *state.View, vol state.Volume) *volumes.Standby {
	for _, e := range volumes.Standbys.All(v) {
		s := &e.Value
		isUsable := s.IsActive() && s.Replaces == "" && !s.Copy(v).Taken.IsZero()
		if isUsable && s.From() == vol.Node && s.Volumes.Overlaps(volumes.Group{vol}) {
			return s
		}
	}
	return nil
}

// IsLastCopy reports whether the copy may be all that is left of a volume that nobody has given up.
func IsLastCopy(v *state.View, s *volumes.Standby) bool { return len(LastCopies(v, s)) > 0 }

// LastCopies returns those volumes.
func LastCopies(v *state.View, s *volumes.Standby) []state.Volume {
	isLost := nodes.IsLost(v, s.From())
	return slices.DeleteFunc(slices.Clone(s.Volumes), func(vol state.Volume) bool {
		return !isKept(v, vol) || !isLost && !identity.IsMissing(v, vol)
	})
}

// isKept reports whether nobody has given a volume up. A prune can be reverted, so it does not count.
func isKept(v *state.View, vol state.Volume) bool {
	e := v.Volumes.Ref(volumes.Key(vol))
	return e != nil && (e.Value.Removing == nil || e.Value.Removing.ID != reasonByOperator)
}

// isDispensable reports whether a copy that no stack asks for may be deleted. From may have failed without anyone
// knowing yet, so that takes one more pass, which proves that the original is there.
func (p *planner) isDispensable(s *volumes.Standby) bool {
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
