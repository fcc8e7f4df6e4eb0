package api

import (
	"net/http"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/status/verdict"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the names of other teams out of the responses to a caller with a scope. Handlers select the objects
// that the caller may see. Their messages can still name the other party of a collision, so every JSON response, stream
// value and error passes through [forCaller].

// textFields are the fields that hold gitopsd's own text, or that refer to other stacks. All others, such as
// settings, log lines, file diffs and commit subjects, hold what users wrote.
var textFields = []string{
	"Action", "Cause", "Checkpoints", "Detail", "Error", "Errors", "Findings", "Hint", "Machines", "Message", "Next",
	"NotWatched", "Now", "Problem", "Summary", "Task", "Title", "Waiting", "Warning", "Warnings", "Why",
}

// referenceFields hold nothing but names of stacks, services or tasks.
var referenceFields = []string{
	"AddedBy", "Affects", "CausedBy", "ChangedBy", "DependsOn", "Needs", "OtherWriters", "Proxy", "StoppedBy",
	"StoppedNeed", "StoppedProxy", "UpstreamOf",
}

// forCaller returns a value as the caller of a response may see it. It does not change the original.
func forCaller(w http.ResponseWriter, value any) any {
	rec, isServed := w.(*recorder)
	if !isServed || rec.names == nil || value == nil {
		return value
	}
	return filteredCopy(reflect.ValueOf(value), "", rec.names).Interface()
}

// lazyNames returns the filter for the current state. Most values of a stream have no text, and never need it.
type lazyNames func() *nameFilter

// namesFor returns nil for a caller that sees all stacks.
func (s *Server) namesFor(c Caller) lazyNames {
	if len(c.Stacks) == 0 {
		return nil
	}
	var view *state.View
	var filter *nameFilter
	return func() *nameFilter {
		if current := s.cfg.Backend.View(); current != view {
			view = current
			filter = newNameFilter(view, c.at(view))
		}
		return filter
	}
}

// filterValue filters a settable value in place, after it has replaced what the value shares with the original.
func filterValue(v reflect.Value, field string, names lazyNames) {
	switch v.Kind() {
	case reflect.String:
		isReference := slices.Contains(referenceFields, field)
		if v.Len() > 0 && (isReference || slices.Contains(textFields, field)) {
			v.SetString(names().filterText(v.String(), isReference))
		}
	case reflect.Struct:
		switch object := v.Addr().Interface().(type) {
		case *Concern:
			object.Steps = without(object.Steps, func(s verdict.Step) bool { return names().stacks[s.Stack] })
		case *Preview:
			for _, step := range object.Steps {
				names().admit(step.Stack, step.Service)
			}
		case *manifest.Problem:
			names().admit(object.Stack, object.Service)
		}
		for member, value := range v.Fields() {
			if member.IsExported() {
				filterValue(value, member.Name, names)
			}
		}
	case reflect.Pointer:
		if !v.IsNil() {
			v.Set(filteredCopy(v.Elem(), field, names).Addr())
		}
	case reflect.Interface:
		if !v.IsNil() {
			v.Set(filteredCopy(v.Elem(), field, names))
		}
	case reflect.Slice:
		if v.Len() > 0 && v.Type().Elem().Kind() != reflect.Uint8 {
			v.Set(reflect.AppendSlice(reflect.Zero(v.Type()), v))
			for i := range v.Len() {
				filterValue(v.Index(i), field, names)
			}
		}
	case reflect.Map:
		if v.Len() > 0 {
			filtered := reflect.MakeMapWithSize(v.Type(), v.Len())
			for key, value := range v.Seq2() {
				filtered.SetMapIndex(key, filteredCopy(value, field, names))
			}
			v.Set(filtered)
		}
	default:
	}
}

func filteredCopy(v reflect.Value, field string, names lazyNames) reflect.Value {
	filtered := reflect.New(v.Type()).Elem()
	filtered.Set(v)
	filterValue(filtered, field, names)
	return filtered
}
