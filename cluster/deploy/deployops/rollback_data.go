package deployops

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/data/volumestatus"
	"github.com/gitopsd/gitopsd/cluster/deploy/admission"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file checks a rollback with data before it stops anything. Its release is applied only after the restore.

// holdsOfRestoredData are about a service that would lose sight of its data, which a restore replaces anyway.
var holdsOfRestoredData = []string{catalog.DataStartsEmpty, catalog.DataHidden, catalog.DataReplaced, catalog.DataMoved}

// checkDataRollback applies policy and, unless the operation is forced, the holds that the restore does not settle.
func (c *Commands) checkDataRollback(ctx context.Context, op api.Operation, _ api.VolumeOperationRef) error {
	v := c.View()
	restore, _, err := volumestatus.PlanRollback(v, op.Stack, op.Revision)
	if err != nil {
		return err
	}
	e, _ := v.Stacks.Get(op.Stack)
	next, to := e.Value, *restore.Rollback
	if err := c.Reviewer.CheckRollbackImages(ctx, v, &next, to); err != nil {
		return err
	}
	item := operate.RollBackStack(v, &next, to, "", c.Now().Log)
	if _, err := c.PassGate(ctx, op, []state.Item{append(item, state.Set(op.Stack, next))}); err != nil || op.Force {
		return err
	}
	var restored []string
	for _, part := range restore.Parts {
		restored = append(restored, part.Service)
	}
	return refuseForHolds(op.Stack, to, c.FindHoldsDespiteRestore(v, &e.Value, to, restored))
}

// FindHoldsDespiteRestore returns the holds of a rollback in which the data of some services goes back too.
// Those about data count only if the other services alone would cause them.
func (c *Commands) FindHoldsDespiteRestore(v *state.View, s *state.Stack, to state.Applied, restored []string) []state.Reason {
	isRestored := func(spec manifest.Service) bool { return slices.Contains(restored, spec.Name) }
	earlier, _ := v.Rendered(to.Release)
	others := earlier
	others.Services = slices.DeleteFunc(slices.Clone(earlier.Services), isRestored)
	for _, spec := range admission.AppliedSpec(v, *s).Services {
		if isRestored(spec) {
			others.Services = append(others.Services, spec)
		}
	}
	isOfData := func(why state.Reason) bool { return slices.Contains(holdsOfRestoredData, why.ID) }
	holds := slices.DeleteFunc(c.findRollbackHolds(v, &earlier), isOfData)
	for _, why := range c.findRollbackHolds(v, &others) {
		if isOfData(why) {
			holds = append(holds, why)
		}
	}
	return holds
}
