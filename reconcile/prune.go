package reconcile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/rollout"
	"github.com/gitopsd/gitopsd/reconcile/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file holds how services and stacks go that nothing in Git names any more.

// prune stops the services that the release does not name, once those that it names came up, and forgets them when nothing of them is left. Those of a release that was
// rolled back or stalled may still be needed: by what runs on as it was, or by people, who had nothing else yet.
func (s *stackRun) prune() {
	whole := true
	for _, name := range s.names {
		svc := s.will(name)
		whole = whole && (s.afterwards(name) || s.turnOf(name) == turnNow && svc.Step == state.StepDone && svc.Bad == "")
	}
	for key, e := range s.v.Services.Below(s.name + "/") {
		name := key[len(s.name)+1:]
		if _, kept := s.release.Services[name]; kept || s.release.Stack.PruneOff {
			continue
		}
		if !whole && !e.Value.Removing {
			s.forgetLeft(name)
			continue
		}
		s.removeService(name, state.Reason{ID: ReasonPruned, Message: fmt.Sprintf("removed from Git in %s", s.next.Applied.Revision)})
	}
}

// Who comes needs some of what such services have, now and then: a service that was renamed has the published port and the data of the one before it. Then the new task is made
// where it will run, and when it could start, the old ones leave that stand in its way, and no others.

// outgoing are the tasks of services that the release does not name, as far as they go by themselves.
func (s *stackRun) outgoing() []rival {
	if s.leavers != nil || s.release.Stack.PruneOff {
		return s.leavers
	}
	s.leavers = []rival{}
	for key := range s.v.Services.Below(s.name + "/") {
		if _, kept := s.release.Services[key[len(s.name)+1:]]; kept {
			continue
		}
		for _, t := range s.v.TasksOf(key) {
			spec, known := s.spec(t.Value.Spec)
			if !known || !t.Value.Ended.IsZero() || s.absent(t.Value.Node) {
				continue
			}
			r := rival{task: t.Value, version: t.Version}
			r.Service, r.Held = key, schedule.Held{Node: t.Value.Node, Spec: spec, Leaving: t.Value.Desired == state.DesiredStop}
			s.leavers = append(s.leavers, r)
		}
	}
	return s.leavers
}

// placeWithout places a task as if no outgoing one were there.
func (s *stackRun) placeWithout(ask schedule.Ask) schedule.Placement {
	b := s.board()
	for _, r := range s.outgoing() {
		if r.Leaving {
			b.Leave(r.Node, r.Service, r.Spec)
		} else {
			b.Release(r.Node, r.Service, r.Spec)
		}
	}
	place := b.Place(ask)
	for _, r := range s.outgoing() {
		if r.Leaving {
			b.Hold(r.Node, r.Service, r.Spec)
		} else {
			b.Take(r.Node, r.Service, r.Spec)
		}
	}
	return place
}

// before are the outgoing tasks that a new one on a node may not run beside, though there is room for both: they have its fixed address, or write to local data that it writes
// to, and it was not there beside them before. A job may be there for just these data.
func (s *stackRun) before(node string, svc *state.Service, target *manifest.Service) []rival {
	if len(s.outgoing()) == 0 {
		return nil
	}
	var data []dataMount
	if !target.Job() {
		data = s.newlyMounted(svc, target)
	}
	var out []rival
	for _, r := range s.outgoing() {
		addressed := slices.ContainsFunc(target.Networks, func(at manifest.Attachment) bool { return at.IPv4 != "" && r.task.Addrs[at.Network] == at.IPv4 })
		_, sharesData := sharedMount(data, dataMounts(stackOfTask(s.v, &r.task), r.Spec, nil), r.Node == node)
		if addressed || (sharesData && !r.Spec.Job()) {
			out = append(out, r)
		}
	}
	return out
}

// goes says whether a service is an outgoing one of the stack.
func (s *stackRun) goes(key string) bool {
	return slices.ContainsFunc(s.outgoing(), func(r rival) bool { return r.Service == key })
}

// behind has the slots whose new task could start now wait for the outgoing tasks that are being stopped for it: where one of them does not go, the rollout ends, and the new one never
// runs beside it.
func (s *stackRun) behind(svc *state.Service, target *manifest.Service, slots []rollout.Slot) {
	for i := range slots {
		if len(slots[i].Tasks) == 0 {
			continue
		}
		t := &slots[i].Tasks[len(slots[i].Tasks)-1]
		if t.Desired != state.DesiredReady || t.Report.Phase != state.PhaseCreated || len(s.outgoing()) == 0 {
			continue
		}
		for _, r := range s.inWay(t.Task, svc, target) {
			if rep, _ := s.v.Reports.Get(r.task.ID); r.Leaving && rep.Value.Phase != state.PhaseGone {
				slots[i].Behind = &rollout.Task{Task: r.task, Report: rep.Value, Since: rep.At, Limit: r.Spec.StopLimit().Std()}
			}
		}
	}
}

// succeed has those outgoing tasks leave that are in the way of a task which could start now. It says whether that has to wait for any.
func (s *stackRun) succeed(t rollout.Task, svc *state.Service, target *manifest.Service) (state.Item, bool) {
	if len(s.outgoing()) == 0 {
		return nil, false
	}
	inWay := s.inWay(t.Task, svc, target)
	var item state.Item
	for _, r := range inWay {
		e, _ := s.v.Services.Get(r.Service)
		if r.Leaving || e.Value.Removing || s.succeeded[r.task.ID] {
			continue
		}
		if s.succeeded == nil {
			s.succeeded = map[string]bool{}
		}
		s.succeeded[r.task.ID] = true
		if !gaveWay(&e.Value) && !s.succeeded[r.Service] {
			s.succeeded[r.Service] = true
			was := e.Value
			was.Step, was.Stable, was.StableRevision = state.StepDone, "", manifest.Revision{}
			item = append(item, state.Put(r.Service, e.Version, was))
		}
		next := r.task
		next.Desired = state.DesiredStop
		next.StopWhy = state.Reason{ID: ReasonPruned, Message: fmt.Sprintf("removed from Git in %s, and %s needs its ports, data or resources", s.next.Applied.Revision, t.ID)}
		item = append(item, state.Put(next.ID, r.version, next))
		s.step(Step{Action: ActStop, Cause: CausePrune, Service: next.Service, Task: next.ID, Node: next.Node, Revision: next.Revision, Reason: next.StopWhy})
	}
	return item, len(inWay) > 0
}

// gaveWay says whether tasks of a service that the release does not name left for those of another one. If Git names it again, it begins anew: what it had may be another's by now.
func gaveWay(svc *state.Service) bool { return svc.Step == state.StepDone && svc.Stable == "" }

// returns has the whole stack go back to its stable release where a service failed that another one left for: it has nothing to go back to itself, and the other one can't come
// back beside it. Git is followed again when it asks for something else. It says whether the stack is another one now, which is decided with the next plan.
func (s *stackRun) returns() bool {
	to := s.next.Stable
	if s.dry != nil || to == nil || to.Release == s.next.Applied.Release || s.next.Banned != nil {
		return false
	}
	stable := s.index().release(to.Release)
	if stable == nil {
		return false
	}
	for _, name := range s.names {
		svc := s.will(name)
		target, known := s.spec(svc.Target)
		if svc.Step != state.StepPaused || len(svc.Failed) == 0 || !known || target.Job() || target.Update.FailureAction == manifest.ActionPause || s.afterwards(name) {
			continue
		}
		switch {
		case svc.Stable == svc.Target && stable.Services[name] == svc.Target && moved(&stable.Stack, &s.release.Stack, target) != "": // only its data are elsewhere
		case svc.Stable != "" || !slices.ContainsFunc(stable.Names(), func(other string) bool { return s.leftFor(other, stable.Services[other], target) }):
			continue
		}
		if target.Update.FailureAction == "" && s.migratedFromRelease(name, target, stable) {
			continue
		}
		back := Move(s.v, &s.next, *stable, s.now.Log)
		if slices.ContainsFunc(back, func(c state.Change) bool {
			return !s.v.Services.Ref(c.Key).Value.Equal(s.will(strings.TrimPrefix(c.Key, s.name+"/")))
		}) {
			return true // this plan changes them already: the next one has them go back
		}
		if s.next.Outcome.Kind != state.RolledBack {
			why := backFor(name, svc.Reason)
			why.Message += NotUndone(s.v, s.name, s.next.Applied.Release, to.Release)
			s.ends(state.RolledBack, *why, to.Revision)
		}
		if h := s.release.Stack.Hooks; h != nil && h.OnFailure != "" && s.denied().ID == "" && s.settled(h.OnFailure) == turnWaits {
			return true // it is of the release that failed, and has its turn first
		}
		pinned := state.Reason{ID: ReasonRolledBack, Message: toldBack(s.next.Outcome)}
		s.moved = back
		Follow(&s.next, *to, s.now.Log)
		s.next.Pinned = &pinned
		return true
	}
	return false
}

// leftFor says whether a service that the release does not name gave way, and had something that the new one has now.
func (s *stackRun) leftFor(name, spec string, next *manifest.Service) bool {
	if _, kept := s.release.Services[name]; kept {
		return false
	}
	e := s.v.Services.Ref(state.ServiceKey(s.name, name))
	was, known := s.spec(spec)
	if e == nil || !gaveWay(&e.Value) || !known {
		return false
	}
	_, sharesData := sharedMount(dataMounts(s.stackOf(name, spec), was, nil), dataMounts(&s.release.Stack, next, nil), true)
	return sharesData ||
		slices.ContainsFunc(next.Ports, func(p manifest.Port) bool {
			return p.Published != 0 && slices.ContainsFunc(was.Ports, func(o manifest.Port) bool { return schedule.PortKey(o) == schedule.PortKey(p) })
		}) ||
		slices.ContainsFunc(next.Networks, func(at manifest.Attachment) bool {
			return at.IPv4 != "" && slices.ContainsFunc(was.Networks, func(o manifest.Attachment) bool { return o.Network == at.Network && o.IPv4 == at.IPv4 })
		})
}

// inWay are the outgoing tasks, and those of them that leave already, without which a task could run on its node.
func (s *stackRun) inWay(t state.Task, svc *state.Service, target *manifest.Service) []rival {
	out := s.before(t.Node, svc, target)
	ask := s.again(t, target)
	if s.board().Place(ask).Node != "" || s.placeWithout(ask).Node == "" {
		return out
	}
	var list []schedule.Evictable
	for _, r := range s.outgoing() {
		list = append(list, r.Evictable)
	}
	e := s.board().Evict(ask, list)
	for i, r := range s.outgoing() {
		if e.Node == "" || slices.Contains(e.Tasks, i) || r.Leaving && r.Node == t.Node { // nowhere: it is the quota of the stack, which all of them use
			out = append(out, r)
		}
	}
	return out
}

// again asks whether a task that has its node could be there now.
func (s *stackRun) again(t state.Task, spec *manifest.Service) schedule.Ask {
	return schedule.Ask{Service: t.Key(), Spec: spec, Node: t.Node, Stays: true, Instead: []schedule.Held{{Node: t.Node, Spec: spec}}}
}

// forgetLeft forgets the tasks of a service that are gone before it is removed.
func (s *stackRun) forgetLeft(name string) {
	var item state.Item
	for id, t := range s.v.TasksOf(state.ServiceKey(s.name, name)) {
		if r, _ := s.v.Reports.Get(id); t.Value.Desired == state.DesiredStop && r.Value.Phase == state.PhaseGone && !s.full(item) {
			item = append(item, forget(s.v, id, t.Version)...)
		}
	}
	if len(item) > 0 {
		s.plan.Items = append(s.plan.Items, item)
	}
}

// removeService stops all tasks of a service, then forgets it. It says whether the service is gone when this plan is in.
func (s *stackRun) removeService(name string, why state.Reason) bool {
	key := state.ServiceKey(s.name, name)
	e, _ := s.v.Services.Get(key)
	var item state.Item
	left := 0
	for id, t := range s.v.TasksOf(key) {
		if s.full(item) {
			left++
			break
		}
		r, _ := s.v.Reports.Get(id)
		switch {
		case t.Value.Desired == state.DesiredStop && r.Value.Phase == state.PhaseGone, s.node(t.Value.Node) == nil:
			item = append(item, forget(s.v, id, t.Version)...)
		case t.Value.Desired != state.DesiredStop:
			left++
			next := t.Value
			next.Desired, next.StopWhy = state.DesiredStop, why
			item = append(item, state.Put(id, t.Version, next))
			s.step(Step{Action: ActStop, Cause: CausePrune, Service: name, Task: id, Node: next.Node, Reason: why})
		default:
			left++
		}
	}
	if left == 0 {
		item = append(item, state.Delete[state.Service](key, e.Version))
		if e.Value.Gen > s.retired {
			s.retired = e.Value.Gen
			item = append(item, state.Set(state.RetiredKey, state.Retired{Gen: s.retired}))
		}
		s.step(Step{Action: ActRemove, Cause: CausePrune, Service: name, Reason: why})
		if !s.entry.Value.Removing {
			item = append(item, s.leaveService(name, why)...)
		}
	} else if !e.Value.Removing {
		next := e.Value
		next.Removing = true
		item = append(item, state.Put(key, e.Version, next))
	}
	if len(item) > 0 {
		s.plan.Items = append(s.plan.Items, item)
	}
	return left == 0
}

// remove takes a stack down: its tasks, its services, then what it alone had.
func (s *stackRun) remove() {
	why := state.Reason{ID: ReasonPruned, Message: "no longer in its source"}
	left := false
	for key := range s.v.Services.Below(s.name + "/") {
		if !s.removeService(key[len(s.name)+1:], why) {
			left = true
		}
	}
	if left {
		return
	}
	s.gone = true
	item := state.Item{state.Delete[state.Stack](s.name, s.entry.Version)}
	s.leaveNetworks()
	for name, sec := range s.v.Secrets.All() {
		if sec.Value.Stack == s.name {
			item = append(item, state.Delete[state.Secret](name, sec.Version))
		}
	}
	s.step(Step{Action: ActRemove, Cause: CausePrune, Reason: why})
	rel := state.Entry[state.Release]{}
	if a := s.entry.Value.Applied; a != nil {
		rel, _ = s.v.Releases.Get(a.Release)
	}
	s.plan.Items = append(s.plan.Items, append(item, s.leave("", rel.Value, s.entry.Value.WithVolumes, why)...))
}
