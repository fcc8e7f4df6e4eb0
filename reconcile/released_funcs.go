package reconcile

import (
	"github.com/gitopsd/gitopsd/reconcile/internal/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// AwaitsData reports whether a reason asks an operator to move, choose or provide a volume.
func AwaitsData(why state.Reason) bool { return plan.AwaitsData(why) }
