package decide_test

import (
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// gate returns why a node does not start a task, after the command use-gates.
func (w *world) gate(t state.Task) state.Reason {
	report := func(t state.Task) state.Report {
		r, _ := w.view().Reports.Get(t.ID)
		return r.Value
	}
	if own := report(t); !w.gates || own.Running() || own.Phase == state.PhaseComplete || own.Failures > 0 {
		return state.Reason{}
	}
	spec, _ := w.view().Specs.Get(t.Spec)
	return converge.Gate(w.view(), t, &spec.Value.Service, report)
}
