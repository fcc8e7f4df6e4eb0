package plan

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file moves a copy to another node. A second standby, the successor, makes the new copy, and the old one is
// dropped only when that is complete. Until then users see only the old standby, and only it can fail over.

// maxFailures is the number of passes that may fail in a row before it is a concern.
const maxFailures = 3

// isFull reports whether the passes keep failing because To has no room.
func (s *Standby) isFull(v *state.View) bool {
	r := s.Progress(v)
	return r.NoSpace && r.Failures >= maxFailures
}

// successor returns the standby that is to replace this one, or nil.
func (s *Standby) successor(v *state.View) *Standby {
	for _, e := range Standbys.All(v) {
		if e.Value.Replaces == s.ID && e.Value.IsActive() {
			return &e.Value
		}
	}
	return nil
}

// isSuperseded reports whether the successor has a usable copy, so that this one can be dropped.
func (p *planner) isSuperseded(s *Standby) bool {
	next := s.successor(p.v)
	if next == nil || next.Copy(p.v).Taken.IsZero() || next.isBeforeRestore(p.v) || p.isUnfit(next) {
		return false
	}
	// Without the original, no later pass makes up for an older copy.
	return !s.isLastCopy(p.v) || !next.Copy(p.v).Taken.Before(s.Copy(p.v).Taken)
}

// relocate takes the next step of moving a copy that is misplaced or has no room.
func (p *planner) relocate(s *Standby) {
	next, isMisplaced := s.successor(p.v), p.isMisplaced(s)
	isEmpty := s.Copy(p.v).Taken.IsZero()
	switch {
	case p.v.Nodes.Ref(s.To) == nil:
		s.Phase = Dropping
	case next != nil && next.isFull(p.v) && !slices.Contains(s.Full, next.To):
		if other, _ := chooseNode(p.v, s, append([]string{s.To, next.To}, s.Full...)...); other != "" {
			s.Full = append(slices.Clip(s.Full), next.To) // otherwise it keeps trying there
		}
	case next != nil:
	case !isMisplaced && !s.isFull(p.v):
		s.Full = nil
	default:
		other, _ := chooseNode(p.v, s, append([]string{s.To}, s.Full...)...)
		switch {
		case other == "":
			s.Full = nil // they may have room by now
		case isMisplaced && isEmpty:
			s.Phase = Dropping
		default:
			p.add(Standby{
				Stack: s.Stack, Service: s.Service, Slot: s.Slot, Policy: s.Policy, Volumes: s.Volumes, Roots: s.Roots,
				Phase: Copying, To: other, Restored: s.Restored, Replaces: s.ID,
			})
		}
	}
}

// isUnfit reports whether the node with the copy cannot take over now.
func (p *planner) isUnfit(s *Standby) bool { return s.Volumes.CheckDestination(p.v, s.To) != "" }

// followPredecessor drops a successor that is of no use, and makes it an ordinary standby when the old one has ended.
func (p *planner) followPredecessor(s *Standby) {
	old, _ := Standbys.Get(p.v, s.Replaces)
	switch {
	case !old.Value.IsActive():
		s.Replaces = ""
	case slices.Contains(old.Value.Full, s.To), p.isMisplaced(s):
		s.Phase = Dropping
	default:
		s.Policy = old.Value.Policy
	}
}
