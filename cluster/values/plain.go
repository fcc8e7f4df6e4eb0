package values

import (
	"context"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps a plain variable plain if sealing it would fail a stack.

// trialTimeout limits the renderings for one request.
const trialTimeout = 20 * time.Second

// variableTester is an optional interface of the host's planner.
type variableTester interface {
	TryVariables(context.Context, manifest.VariableSet) (errors int, err error)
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
	tester, ok := s.Planner.(variableTester)
	if !ok {
		return 0, nil
	}
	set := manifest.VariableSet{VariableScope: e.scope}
	for _, name := range state.Keys(e.variables) {
		set.Variables = append(set.Variables, e.variables[name])
	}
	count, err := tester.TryVariables(ctx, set)
	if err != nil {
		s.Logger.Warn("failed to find out which variables must stay plain", "source", e.scope.Source, "err", err)
	}
	return count, err
}
