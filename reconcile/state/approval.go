package state

import "github.com/gitopsd/gitopsd/reconcile/catalog"

// IsHeld reports whether a guard has blocked the stack's change or removal until a user approves it.
func (w Wanted) IsHeld() bool {
	return w.Decision == DecisionBlocked && len(w.Reasons) > 0 && w.Reasons[0].Is(catalog.ClassHold)
}

// ApproveHold approves the reasons for which the stack is held. It does not open the stack's own gate, which
// expects [Wanted.Approval].
func (s *Stack) ApproveHold() { s.Approved = s.Wanted.Revision.Commit }

// IsHoldApproved reports whether [Stack.ApproveHold] was called, and the stack has not been accepted since.
func (s *Stack) IsHoldApproved() bool {
	return s.Wanted.IsHeld() && s.Approved != "" && s.Approved == s.Wanted.Revision.Commit
}
