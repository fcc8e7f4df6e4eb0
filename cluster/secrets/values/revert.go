package values

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file records which variables change, and keeps their previous values for `gitopsctl var revert`.

// maxEdits bounds the names in a [state.VariableEdit].
const maxEdits = 100

// previousValues has the value of each variable before it was last set, or nil if it had none.
type previousValues map[string]*manifest.Variable

func previousName(scope manifest.VariableScope) string {
	return ".previous" + sealedvalues.VariablesName(scope)
}

func (s store) previous(e *edit) (previousValues, error) {
	values := previousValues{}
	stored, exists := e.view.Secrets.Get(previousName(e.scope))
	if !exists {
		return values, nil
	}
	err := s.Secrets.Decode(stored.Value, &values)
	return values, err
}

// changed returns the sorted names of the variables that were set to another value or removed.
func (e *edit) changed() []string {
	all := maps.Clone(e.before)
	maps.Copy(all, e.variables)
	return slices.DeleteFunc(state.Keys(all), func(name string) bool { return e.before[name] == e.variables[name] })
}

// isUnproven reports whether a stack has tried the stored value of a variable, and has not deployed it.
func (e *edit) isUnproven(name string) bool {
	for _, entry := range e.view.Stacks.All() {
		if !e.appliesTo(&entry.Value) || entry.Value.Applied == nil {
			continue
		}
		o := deployment.All(entry.Value)[0]
		if o.Kind != state.Deployed && o.Trigger.Kind == state.TriggerVariable && slices.Contains(o.Trigger.List(), name) {
			return true
		}
	}
	return false
}

// keepPrevious stores the values that an edit replaces. A removed variable leaves no value behind. This is a write of
// its own, because a log entry has room for only one set.
func (s store) keepPrevious(ctx context.Context, r feature.Request, e *edit) error {
	values, err := s.previous(e)
	if err != nil {
		return err
	}
	for _, name := range e.changed() {
		_, isKept := values[name]
		before, existed := e.before[name]
		switch {
		case e.variables[name].Name == "":
			delete(values, name)
		case isKept && e.isUnproven(name): // the kept value is the one that worked
		case existed:
			values[name] = &before
		default:
			values[name] = nil
		}
	}
	if data, _ := json.Marshal(values); len(data) > e.maxSize() { // plain data cannot fail to encode
		clear(values)
	}
	name := previousName(e.scope)
	stored, exists := e.view.Secrets.Get(name)
	change := state.Delete[state.Secret](name, stored.Version)
	if len(values) > 0 {
		sealed, err := s.Secrets.SealJSON(name, values)
		if err != nil {
			return err
		}
		change = state.Set(name, sealed)
	} else if !exists {
		return nil
	}
	_, err = r.Leader.Propose(ctx, state.Command{Actor: r.Actor, Items: []state.Item{{change}}})
	return err
}

// commit writes an edit together with the record that lets a deployment name its variables.
func (s store) commit(ctx context.Context, r feature.Request, e *edit, message string, changes ...state.Change) (api.Result, error) {
	if e.scope.Preview || len(e.changed()) == 0 {
		return r.Commit(ctx, message, changes...)
	}
	if r.Kind != api.RevertVariables.Kind { // a second revert must not bring the failed value back
		if err := s.keepPrevious(ctx, r, e); err != nil {
			return api.Result{}, err
		}
	}
	key := e.scope.Source + "/" + e.scope.Stack
	stored, _ := state.VariableEdits.Get(e.view, key)
	times := map[string]time.Time{}
	maps.Copy(times, stored.Value.At)
	now := r.Leader.Now().Log
	changed := e.changed()
	for _, name := range changed {
		times[name] = now
	}
	names := state.Keys(times)
	slices.SortStableFunc(names, func(a, b string) int { return times[b].Compare(times[a]) })
	for _, name := range names[min(len(names), maxEdits):] {
		delete(times, name)
	}
	next := state.VariableEdit{At: times}
	for _, name := range state.Keys(times) {
		isChanged := slices.Contains(changed, name)
		if isChanged && r.Canary || !isChanged && slices.Contains(stored.Value.Canary, name) {
			next.Canary = append(next.Canary, name)
		}
	}
	return r.Commit(ctx, message, append(changes, state.VariableEdits.Put(key, stored.Version, next))...)
}

// scopeOf returns where a stack's variable is stored: in the given scope, or else in the only other one that applies.
func scopeOf(e *edit, name string) manifest.VariableScope {
	var found []manifest.VariableScope
	stack, _ := e.view.Stacks.Get(e.scope.Stack)
	node := e.view.ListedNode(&stack.Value)
	for _, listing := range state.VariableListings.All(e.view) {
		set := listing.Value
		applies := set.Source == e.scope.Source && set.AppliesTo(e.scope.Stack, node)
		hasName := slices.ContainsFunc(set.Variables, func(v manifest.Variable) bool { return v.Name == name })
		if applies && hasName && set.From == "" && set.Preview == e.scope.Preview {
			found = append(found, set.VariableScope)
		}
	}
	if len(found) == 1 && e.scope.File == "" && e.scope.Node == "" {
		return found[0]
	}
	return e.scope
}

// revert gives variables their previous values. Those of one stack may be stored in several scopes.
func (s store) revert(ctx context.Context, r feature.Request, selected api.VariableRemoval) (api.Result, error) {
	given, err := s.open(selected.VariableScope)
	if err != nil {
		return api.Result{}, err
	}
	var scopes []manifest.VariableScope
	names := map[manifest.VariableScope][]string{}
	for _, name := range selected.Names {
		scope := scopeOf(given, name)
		if names[scope] == nil {
			scopes = append(scopes, scope)
		}
		names[scope] = append(names[scope], name)
	}
	var described []string
	for _, scope := range scopes { // nothing is written unless every variable has a previous value
		e, err := s.openReverted(scope, names[scope])
		if err != nil {
			return api.Result{}, err
		}
		described = append(described, e.describe(names[scope]))
	}
	// A log entry has room for only one set, and only one entry can complete the request.
	partial := r
	partial.Write = func(ctx context.Context, w feature.Write) (api.Result, error) {
		_, err := r.Leader.Propose(ctx, state.Command{Actor: r.Actor, Items: w.Items})
		return api.Result{}, err
	}
	var result api.Result
	for i, scope := range scopes {
		request := partial
		if i == len(scopes)-1 {
			request = r
		}
		e, err := s.openReverted(scope, names[scope])
		if err == nil {
			result, err = s.save(ctx, request, e, "reverted "+strings.Join(described, ", and "))
		}
		if err != nil {
			return api.Result{}, err
		}
	}
	return result, nil
}

// openReverted returns the edit that gives some variables of a scope their previous values.
func (s store) openReverted(scope manifest.VariableScope, names []string) (*edit, error) {
	e, err := s.open(scope)
	if err != nil {
		return nil, err
	}
	values, err := s.previous(e)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		switch value, isKept := values[name]; {
		case !isKept:
			return nil, api.Conflictf("no previous value of %s is stored; run `gitopsctl var set`", e.describe([]string{name}))
		case value == nil:
			delete(e.variables, name)
		default:
			e.variables[name] = *value
		}
	}
	return e, nil
}
