package workflow

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
)

// This file accounts for the generated values that a restore brings back with its data.

const stagedValuesPrefix = ".restored-values/"

// StagedValuesOf returns the name prefix of the secrets in which a restore keeps generated values until it is decided.
func StagedValuesOf(operation string) string { return stagedValuesPrefix + operation + "/" }

// HasStagedValues reports whether a restore changes generated values.
func HasStagedValues(v *state.View, operation string) bool {
	for range v.Secrets.Below(StagedValuesOf(operation)) {
		return true
	}
	return false
}

// collectStagedValues deletes the secrets of decided restores.
func (p *planner) collectStagedValues() {
	for name, e := range p.v.Secrets.Below(stagedValuesPrefix) {
		id, _, _ := strings.Cut(name[len(stagedValuesPrefix):], "/")
		if op, ok := volumes.Operations.Get(p.v, id); !ok || op.Value.IsDecided() {
			p.items = append(p.items, state.Item{state.Delete[state.Secret](name, e.Version)})
		}
	}
}

// isUpdatedByRestore reports whether a restore waits for an update of a stack that changes no image. A beforeUpdate
// backup would in turn wait for the restore, which keeps the old data anyway.
func (p *planner) isUpdatedByRestore(stack string) bool {
	_, rel := coverage.Applied(p.v, stack)
	for key, e := range p.v.Services.Below(stack + "/") {
		next := p.v.ServiceSpec(rel.Services[key[len(stack)+1:]])
		if coverage.ImagesOf(next) != coverage.ImagesOf(p.v.ServiceSpec(e.Value.Target)) {
			return false
		}
	}
	return slices.ContainsFunc(p.all, func(e state.Entry[volumes.Operation]) bool {
		return e.Value.Stack == stack && e.Value.Phase == volumes.Swapping && HasStagedValues(p.v, e.Value.ID)
	})
}

// HasAppliedSpec reports whether the part's service would start with the spec of the applied release. Others may wait
// for a hook that needs it.
func HasAppliedSpec(v *state.View, p volumes.Part, stack string) bool {
	_, rel := coverage.Applied(v, stack)
	svc, _ := v.Services.Get(state.ServiceKey(stack, p.Service))
	return svc.Value.Target == rel.Services[p.Service]
}
