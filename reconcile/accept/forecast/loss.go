package forecast

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/sites/discovery"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ReasonLoss is the warning of a step that takes a name, port or route away from clients.
const ReasonLoss = "plan.loss"

// addLosses warns of what clients lose, in the step of the service that had it.
func addLosses(steps []plan.Step, r *change.Revision, files change.MountedFiles) {
	updates := map[string]change.Update{}
	stepOf := map[string]*plan.Step{}
	for i := range steps {
		s := &steps[i]
		key := state.ServiceKey(s.Stack, s.Service)
		if s.Service == "" || s.Volume != "" || !s.Changes() || stepOf[key] != nil {
			continue
		}
		svc, _ := r.View.Services.Get(key)
		update := change.Update{Stack: s.Stack, Service: s.Service, Old: r.View.FindSpec(svc.Value.Target)}
		if s.Action == plan.ActRemove && svc.Value.Removing && !change.WasHandedOver(&svc.Value) {
			continue // an earlier commit has taken it from its clients
		}
		if s.Action != plan.ActRemove {
			next := r.Rendered(s.Stack)
			if next == nil {
				continue
			}
			update.Next = next.Service(s.Service)
		}
		if update.Next != nil {
			for _, p := range discovery.Warnings(r.Rendered(s.Stack), update.Next, files) {
				s.Warnings = append(s.Warnings, state.Reason{ID: p.Rule, Message: p.Message})
			}
		}
		updates[key] = update
		stepOf[key] = s
		s.Warnings = append(s.Warnings, movedMountWarnings(s, update)...)
		if hosts := discovery.ClosedHosts(update.Old, update.Next, r.Bundle, files); len(hosts) > 0 {
			s.Warnings = append(s.Warnings, plan.Reasonf(ReasonLoss, "%s closes host %s", key, state.ListSome(hosts)))
		}
	}
	losses := r.Losses(updates, files)
	for _, key := range state.Keys(losses) {
		for _, text := range losses[key] {
			stepOf[key].Warnings = append(stepOf[key].Warnings, state.Reason{ID: ReasonLoss, Message: text})
		}
	}
}

// movedMountWarnings warns about data that gets another path, although nothing tells the program.
func movedMountWarnings(s *plan.Step, u change.Update) (warnings []state.Reason) {
	changesMore := slices.ContainsFunc(s.Fields, func(f manifest.Change) bool { return !strings.Contains(f.Path, "].mounts") })
	if u.Old == nil || u.Next == nil || changesMore {
		return nil
	}
	for from, to := range manifest.MovedMounts(u.Old, u.Next) {
		warnings = append(warnings, plan.Reasonf(catalog.DataMoved, "the data moves from %s to %s, and nothing else changes; "+
			"a program that still uses %[1]s starts empty, and its next update discards what it writes there", from, to))
	}
	return warnings
}
