package endpoints

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// WithOwnReports returns the view as a node without a leader sees it: with its reports, which it cannot log, and with
// the authorized tasks that it has started. Nobody can check a withheld task, so it is treated as in a stalled rollout.
// It also applies any other changes that the node has yet to log. The result has the same index; decide nothing on it.
func WithOwnReports(v *state.View, o Observer, unlogged ...state.Change) *state.View {
	var item state.Item
	if self, isKnown := v.Nodes.Get(o.Node); isKnown && self.Value.Gone != nil {
		self.Value.Gone = nil
		item = append(item, state.Set(o.Node, self.Value))
	}
	for _, id := range state.Keys(o.Reports) {
		report := o.Reports[id]
		e, isKnown := v.Tasks.Get(id)
		if !isKnown {
			continue
		}
		t := e.Value
		item = append(item, state.Set(id, report))
		if t.IsAuthorized && t.Desired == state.DesiredReady && converge.HasBegun(report) {
			t.Desired = state.DesiredRun
			item = append(item, state.Set(id, t))
		}
		svc, _ := v.Services.Get(t.Key())
		if slices.Contains(svc.Value.Withheld, t.Gen) && !state.UndoOf(v, t.Key(), &svc.Value).IsPending() {
			svc.Value.AwaitsCaller = true
			item = append(item, state.Set(t.Key(), svc.Value))
		}
	}
	fork := state.Fork(v)
	if _, err := fork.Try(v.At, []state.Item{item, unlogged}); err != nil {
		return v
	}
	own := fork.View()
	own.Index = v.Index
	return own
}
