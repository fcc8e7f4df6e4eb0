package values

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps a plain variable plain if sealing it would fail a stack, and warns about env files that a
// build or mount lacks.

// trialTimeout limits the renderings for one request.
const trialTimeout = 20 * time.Second

// VariableTester is an optional interface of the host's planner.
type VariableTester interface {
	TryVariables(context.Context, manifest.VariableSet) ([]manifest.Problem, error)
}

// keepNeededPlain decides about each plain variable that an edit would seal, and returns what to tell the user. Only
// the readers know which fields need a plain value, so the source is rendered both ways.
func (s store) keepNeededPlain(ctx context.Context, e *edit) (note string) {
	var names []string
	for _, name := range e.changed() {
		wasChosen := e.before[name].Plain && e.before[name].Value != "" // nobody has chosen that for an empty one
		if wasChosen && !e.variables[name].Plain {
			names = append(names, name)
			e.setPlain(name, true)
		}
	}
	if len(names) == 0 {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	var kept, sealed []string
	whilePlain, plainErr := s.countErrors(ctx, e)
	for _, name := range names {
		e.setPlain(name, false)
		if whileSealed, err := s.countErrors(ctx, e); plainErr == nil && err == nil && whileSealed > whilePlain {
			e.setPlain(name, true)
			kept = append(kept, name)
		} else {
			sealed = append(sealed, name)
		}
	}
	if len(kept) > 0 {
		note += "; still plain, because a field needs that: " + state.ListSome(kept)
	}
	if len(sealed) > 0 {
		note += "; now sealed: " + state.ListSome(sealed)
	}
	return note
}

func (e *edit) setPlain(name string, isPlain bool) {
	v := e.variables[name]
	v.Plain = isPlain
	e.variables[name] = v
}

func (s store) countErrors(ctx context.Context, e *edit) (int, error) {
	problems, err := s.tryEdit(ctx, e)
	return len(slices.DeleteFunc(problems, func(p manifest.Problem) bool { return p.Severity != manifest.Error })), err
}

// noteAbsentFiles returns the warnings about builds and mounts that do not get the variables of an edit.
func (s store) noteAbsentFiles(ctx context.Context, e *edit) (note string) {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	problems, _ := s.tryEdit(ctx, e) // the next sync warns too
	for _, p := range problems {
		if p.Rule == manifest.RuleEnvAbsent && cmp.Or(e.scope.Stack, p.Stack) == p.Stack {
			note += "; " + p.String()
		}
	}
	return note
}

// tryEdit returns the problems that the source would have after an edit.
func (s store) tryEdit(ctx context.Context, e *edit) ([]manifest.Problem, error) {
	tester, ok := s.Planner.(VariableTester)
	if !ok {
		return nil, nil
	}
	set := manifest.VariableSet{VariableScope: e.scope}
	for _, name := range state.Keys(e.variables) {
		set.Variables = append(set.Variables, e.variables[name])
	}
	problems, err := tester.TryVariables(ctx, set)
	if err != nil {
		s.Logger.Warn("failed to render a source with new variables", "source", e.scope.Source, "err", err)
	}
	return slices.Clone(problems), err
}
