package reconcile

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/converge"
	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds how services and stacks go back to what ran well before.

// Abort is the change that takes a service back to its stable spec because a person says so, with its stack where that is what goes back; empty = there is nothing to abort.
func Abort(v *state.View, stack, service string, why state.Reason, now time.Time) state.Item {
	key := state.ServiceKey(stack, service)
	st, _ := v.Stacks.Get(stack)
	e, _ := v.Services.Get(key)
	target, known := v.Specs.Get(e.Value.Target)
	if !known || e.Value.Bad != "" || st.Value.Applied == nil || !canRollBack(NewIndex(v), st.Value, e.Value) {
		return nil
	}
	if e.Value.Step != state.StepPaused {
		e.Value.Reason = why
	}
	recordRollbackCause(v, &e.Value)
	e.Value.Reason = why
	rollout.GoBack(&e.Value, &target.Value.Service, tasksOf(v, key), now)
	item := state.Item{state.Put(key, e.Version, e.Value)}
	if rel, _ := v.Releases.Get(st.Value.Applied.Release); rel.Value.Stack.RollbackStack && st.Value.Back == nil {
		st.Value.Back = backFor(service, why)
		item = append(item, state.Put(stack, st.Version, st.Value))
	}
	return item
}

// tasksOf are the tasks of a service on nodes that are there, with what these said of them.
func tasksOf(v *state.View, key string) []rollout.Task {
	var out []rollout.Task
	for _, e := range v.TasksOf(key) {
		if n := v.Nodes.Ref(e.Value.Node); n != nil && n.Value.Gone == nil {
			r, _ := v.Reports.Get(e.Value.ID)
			out = append(out, rollout.Task{Task: e.Value, Version: e.Version, Report: r.Value, Since: r.At})
		}
	}
	return out
}

// backFor is why a whole stack goes back: one of its services did.
func backFor(service string, why state.Reason) *state.Reason {
	return &state.Reason{ID: why.ID, Message: service + ": " + why.Message}
}

// whyBack is why a service does not run what Git wants, as the stack's outcome has it: its own reason has told since why a task had no place.
func (s *stackRun) whyBack(name string, svc state.Service) state.Reason {
	switch o := s.next.Outcome; {
	case svc.Bad == "":
		return state.Reason{}
	case svc.BadReason.ID != "":
		return svc.BadReason
	case o.Kind != state.RolledBack:
		return svc.Reason
	default:
		return state.Reason{ID: o.Reason.ID, Message: strings.TrimPrefix(o.Reason.Message, name+": ")}
	}
}

func (s *stackRun) canRollBack(svc state.Service) bool {
	return canRollBack(s.index(), s.entry.Value, svc)
}

// canRollBack says whether a service of a stack has a stable spec, other than its target, that may run again.
func canRollBack(ix *Index, stack state.Stack, svc state.Service) bool {
	return svc.Stable != "" && svc.Stable != svc.Target && stack.Banned == nil && ix.spec(svc.Stable) != nil
}

// hadPlace says whether the spec before does without what this one finds no place for: it has no such slot, a task in it, or room for one. Else something took the room from
// both, as a drained node or a more important service does, and to go back would not bring it.
func (s *stackRun) hadPlace(name string, svc *state.Service) bool {
	stable, known := s.spec(svc.Stable)
	for _, slot := range state.Keys(s.nowhere) {
		if !known || !everywhere(stable) && slot > svc.Replicas(stable) || slices.ContainsFunc(s.held(s.key, slot), func(h schedule.Held) bool { return !h.Leaving }) {
			return true
		}
		ask := schedule.Ask{Service: s.key, Home: s.home(stable, slot), Node: s.pins[slot], Spec: stable, Platforms: s.index().platforms(svc.Stable)}
		if s.board().Place(ask).Node != "" {
			return true
		}
	}
	return false
}

// goesBack says whether a service goes back because another one failed: its stack goes back as a whole (rollback: stack), or it depends on one that went back, and would meet a version that it was not
// made for. It prepares the service for that. The hook that runs after a failure has its turn then, and never goes back itself.
func (s *stackRun) goesBack(name string, svc *state.Service) bool {
	if s.afterwards(name) || s.entry.Value.Banned != nil || svc.Target != s.release.Services[name] || svc.Bad != "" {
		return false
	}
	if !s.release.Stack.RollbackStack {
		other := s.badFor(svc.Target)
		if other == "" || s.dry != nil || !s.canRollBack(*svc) {
			return false
		}
		if mustNotDowngrade(s.v, s.key, svc, s.index().spec(svc.Target)) {
			return false
		}
		svc.Reason = state.Reason{ID: converge.ReasonDependedOn, Message: fmt.Sprintf("dependency %s was rolled back", other)}
		return true
	}
	back := s.entry.Value.Back
	if back == nil || s.next.Stable == nil || s.badFor(svc.Target) == "" { // what failed may have been started again since
		return false
	}
	stable, ok := s.v.Releases.Get(s.next.Stable.Release)
	was := stable.Value.Services[name]
	if !ok || was == "" || was == svc.Target || !has(s.v.Specs, was) {
		return false
	}
	svc.Reason, svc.Stable, svc.StableRevision = *back, was, s.next.Stable.Revision
	return true
}

// takesBack has the stack go back where a service failed that has nothing to go back to itself, as a job or a new one, and the stack's settings say so.
func (s *stackRun) takesBack(name string, svc *state.Service, target *manifest.Service) {
	alone := target.Job() || svc.Stable == "" && target.Update.FailureAction != manifest.ActionPause
	if alone && !s.afterwards(name) && svc.Step == state.StepPaused && len(svc.Failed) > 0 && s.release.Stack.RollbackStack && s.next.Back == nil && s.next.Stable != nil {
		s.next.Back = backFor(name, svc.Reason)
		s.plan.wake(s.name, s.now.Log)
	}
}

// goesAlong takes a service back where another one failed; see [stackRun.goesBack].
func (s *stackRun) goesAlong(name string, version uint64, svc state.Service, item state.Item) bool {
	if !s.goesBack(name, &svc) {
		return false
	}
	svc.Along = svc.Step != state.StepPaused || len(svc.Failed) == 0 // else it is a job that failed itself
	s.rollback(name, &svc)
	back := svc // so that only a service that goes back is copied to the heap
	s.services[name] = &back
	s.plan.Items = append(s.plan.Items, append(item, state.Put(state.ServiceKey(s.name, name), version, svc)))
	return true
}

// badFor names a service that failed as the release wants it, and has one with that spec go back with it; empty = there is none.
func (s *stackRun) badFor(spec string) string {
	if !s.release.Stack.RollbackStack {
		target, ok := s.spec(spec)
		if !ok {
			return ""
		}
		for _, dep := range target.DependsOn { // decided before it
			if bad := s.will(dep.Service).Bad; bad != "" && bad == s.release.Services[dep.Service] {
				return dep.Service
			}
		}
		return ""
	}
	for _, name := range s.names {
		svc := s.will(name)
		if s.services[name] == nil { // not decided yet: as the log has it
			if e := s.v.Services.Ref(state.ServiceKey(s.name, name)); e != nil {
				svc = &e.Value
			}
		}
		want := s.release.Services[name]
		if !svc.Along && (svc.Bad == want || svc.Target == want && svc.Step == state.StepPaused && len(svc.Failed) > 0) {
			return name
		}
	}
	return ""
}

// rollback makes the stable spec the target again and remembers the bad one, so that it is not tried again until Git changes.
func (s *stackRun) rollback(name string, svc *state.Service) {
	why := svc.Reason
	if s.release.Stack.RollbackStack && s.next.Back == nil {
		s.next.Back = backFor(name, why)
	}
	from, _ := s.spec(svc.Target)
	recordRollbackCause(s.v, svc)
	rollout.GoBack(svc, from, tasksOf(s.v, state.ServiceKey(s.name, name)), s.now.Log)
	s.step(Step{Action: ActRollback, Cause: CauseRevision, Service: name, Revision: svc.Revision, Reason: why})
	s.plan.wake(s.name, s.now.Log)
}

// NotUndone says what going back from one release of a stack to another leaves as it is: what jobs did that only the first one has. Empty = none of them ran.
func NotUndone(v *state.View, stack, from, to string) string {
	was, _ := v.Releases.Get(from)
	next, _ := v.Releases.Get(to)
	var did []string
	for _, name := range was.Value.Names() {
		if h := was.Value.Stack.Hooks; h != nil && name == h.OnFailure { // what it did is about the failure
			continue
		}
		hash := was.Value.Services[name]
		spec, ok := v.Specs.Get(hash)
		if !ok || !spec.Value.Service.Job() || spec.Value.Service.Schedule != nil || next.Value.Services[name] == hash {
			continue
		}
		for id, t := range v.TasksOf(state.ServiceKey(stack, name)) {
			if r, _ := v.Reports.Get(id); t.Value.Spec == hash && r.Value.Attempt > 0 && t.Value.Desired != state.DesiredReady {
				did = append(did, name)
				break
			}
		}
	}
	if len(did) == 0 {
		return ""
	}
	return "; changes made by " + strings.Join(did, " and ") + " are not undone"
}

// recordRollbackCause keeps the service's current reason, which a failing rollback would overwrite.
func recordRollbackCause(v *state.View, svc *state.Service) {
	if v.Format >= formatDataSafety {
		svc.BadReason = svc.Reason
	}
}
