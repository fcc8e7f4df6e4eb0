package failover

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// This file moves a copy to another node. A second standby, the successor, makes the new copy, and the old one is
// dropped only when that is complete. Until then users see only the old standby, and only it can fail over.

// MaxFailures is the number of passes that may fail in a row before it is a concern.
const MaxFailures = 3

// isFull reports whether the passes keep failing because To has no room.
func isFull(v *state.View, s *volumes.Standby) bool {
	r := s.Progress(v)
	return r.NoSpace && r.Failures >= MaxFailures
}

// isSuperseded reports whether the successor has a usable copy, so that this one can be dropped.
func (p *planner) isSuperseded(s *volumes.Standby) bool {
	next := s.Successor(p.v)
	if next == nil || next.Copy(p.v).Taken.IsZero() || next.IsBeforeRestore(p.v) || p.isUnfit(next) {
		return false
	}
	// Without the original, no later pass makes up for an older copy.
	return !IsLastCopy(p.v, s) || !next.Copy(p.v).Taken.Before(s.Copy(p.v).Taken)
}

// relocate takes the next step of moving a copy that is misplaced or has no room.
func (p *planner) relocate(s *volumes.Standby) {
	next, isMisplaced := s.Successor(p.v), p.isMisplaced(s)
	isEmpty := s.Copy(p.v).Taken.IsZero()
	switch {
	case p.v.Nodes.Ref(s.To) == nil:
		s.Phase = volumes.StandbyDropping
	case next != nil && isFull(p.v, next) && !slices.Contains(s.Full, next.To):
		if other, _ := ChooseNode(p.v, s, append([]string{s.To, next.To}, s.Full...)...); other != "" {
			s.Full = append(slices.Clip(s.Full), next.To) // otherwise it keeps trying there
		}
	case next != nil:
	case !isMisplaced && !isFull(p.v, s):
		s.Full = nil
	default:
		other, _ := ChooseNode(p.v, s, append([]string{s.To}, s.Full...)...)
		switch {
		case other == "":
			s.Full = nil // they may have room by now
		case isMisplaced && isEmpty:
			s.Phase = volumes.StandbyDropping
		default:
			p.add(volumes.Standby{
				Stack: s.Stack, Service: s.Service, Slot: s.Slot, Policy: s.Policy, Volumes: s.Volumes, Roots: s.Roots,
				Phase: volumes.StandbyCopying, To: other, Restored: s.Restored, Replaces: s.ID,
			})
		}
	}
}

// isUnfit reports whether the node with the copy cannot take over now.
func (p *planner) isUnfit(s *volumes.Standby) bool {
	return workflow.CheckDestination(p.v, s.Volumes, s.To) != ""
}

// followPredecessor drops a successor that is of no use, and makes it an ordinary standby when the old one has ended.
func (p *planner) followPredecessor(s *volumes.Standby) {
	old, _ := volumes.Standbys.Get(p.v, s.Replaces)
	switch {
	case !old.Value.IsActive():
		s.Replaces = ""
	case slices.Contains(old.Value.Full, s.To), p.isMisplaced(s):
		s.Phase = volumes.StandbyDropping
	default:
		s.Policy = old.Value.Policy
	}
}
