package volumeops

import (
	"context"
	"fmt"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file keeps running services away from a watched task until it has answered, so that they cannot prevent its undo.

const (
	// withholdLifetime is how long the ports stay closed if the agent stops.
	withholdLifetime = 15 * time.Second
	withholdRenewal  = withholdLifetime / 3
)

// runWithholding follows the admission of watched tasks. Their first rules are in place before they start.
func (k *keeper) runWithholding(ctx context.Context, _ control.State) error {
	work := periodic.OnChange("withholding", k)
	work.Event = func() <-chan struct{} {
		_, changedLocally := k.Worker.OwnView(k.View())
		return changedLocally
	}
	return work.Run(ctx, func(_ context.Context, v *state.View) (renewal time.Duration, _ error) {
		v, _ = k.Worker.OwnView(v)
		for _, w := range k.watches.Range {
			if k.withhold(v, w.(*watch)) {
				renewal = withholdRenewal
			}
		}
		return renewal, nil
	})
}

// withhold updates the rules of a task, and reports whether it has any. Once an outsider has reached it, they serve no purpose.
func (k *keeper) withhold(v *state.View, w *watch) bool {
	w.withholding.Lock()
	defer w.withholding.Unlock()
	ports, admitted := workflow.WithheldPorts(v, w.task)
	addresses := workflow.AddressesOf(v, false, admitted...)
	rules := fmt.Sprint(ports, addresses)
	if len(ports) == 0 || len(w.parts(true)) == 0 || k.contactOf(&w.observed, false).Others {
		ports, rules = nil, ""
	}
	if rules == w.withheld && (rules == "" || time.Now().Before(w.renewAt)) {
		return rules != ""
	}
	if err := k.Worker.TaskNetwork().Withhold(w.task.ID, ports, addresses, withholdLifetime); err != nil && w.final.Load() == nil {
		k.Logger.Warn("failed to withhold traffic from a new task", "task", w.task.ID, "err", err)
	}
	w.withheld = rules
	w.renewAt = time.Now().Add(withholdRenewal)
	return rules != ""
}
