package admission

import (
	"context"
	"errors"
	"reflect"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reports stacks that an automatic rollback has returned to a version that policy denies. Policy does not
// prevent such a rollback, because that version would still run without the failed change.

// reviewChangedRollbacks reviews the stacks that have changed since its last call.
func (p *Pipeline) reviewChangedRollbacks(ctx context.Context) error {
	if p.engine.Load() == nil {
		return nil
	}
	v := p.View()
	stacks, isComplete := v.Since(p.rollbacksIndex, "stacks")
	if !isComplete || p.rollbacksIndex == 0 {
		stacks = control.Keys(v.Stacks)
	}
	if err := p.reviewRollbacks(ctx, stacks); err != nil {
		return err
	}
	p.rollbacksIndex = v.Index
	return nil
}

// reviewRollbacks records for each stack whether policy denies what it was rolled back to.
func (p *Pipeline) reviewRollbacks(ctx context.Context, stacks []string) error {
	for _, name := range stacks {
		v := p.View()
		e, ok := v.Stacks.Get(name)
		if !ok {
			continue
		}
		var denial *state.Reason
		if spec, isRolledBack := rolledBackSpec(v, &e.Value); isRolledBack {
			var err error
			if denial, err = p.DenialOf(ctx, spec, "the version that "+name+" was rolled back to"); err != nil {
				return err
			}
		}
		if reflect.DeepEqual(denial, e.Value.Banned) {
			continue
		}
		next := e.Value
		next.Banned = denial
		cmd := state.Command{Actor: "leader", Items: []state.Item{{state.Put(name, e.Version, next)}}}
		if _, err := p.Propose(ctx, cmd); err != nil && !errors.Is(err, control.ErrConflict) {
			return err
		}
	}
	return nil
}

// RunningSpec returns the applied release of a stack, with the previous version of each service that was rolled back.
func RunningSpec(v *state.View, s *state.Stack) manifest.Stack {
	if spec, isRolledBack := rolledBackSpec(v, s); isRolledBack {
		return spec
	}
	return AppliedSpec(v, *s)
}

// rolledBackSpec returns what a stack runs after the automatic rollback of all or some of its services.
func rolledBackSpec(v *state.View, s *state.Stack) (spec manifest.Stack, isRolledBack bool) {
	restored := map[string]*manifest.Service{}
	for _, e := range v.Services.Below(s.Name + "/") {
		if target := v.Specs.Ref(e.Value.Target); target != nil && e.Value.Bad != "" {
			restored[target.Value.Service.Name] = &target.Value.Service
		}
	}
	if s.Removing || len(restored) == 0 && !reconcile.WentBack(*s) {
		return manifest.Stack{}, false
	}
	spec = AppliedSpec(v, *s)
	for i := range spec.Services {
		if old := restored[spec.Services[i].Name]; old != nil {
			spec.Services[i] = *old
		}
	}
	return spec, true
}

func rollbackNotices(v *state.View) (notices []api.Notice) {
	for name, e := range v.Stacks.All() {
		if s := &e.Value; s.Banned != nil && !s.Wanted.Verdict.Deny { // a blocked stack shows its own denial
			notices = append(notices, api.Notice{Stack: name, Reason: *s.Banned})
		}
	}
	return notices
}
