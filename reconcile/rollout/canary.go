package rollout

import (
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A canary replaces some of the tasks first and watches them: [manifest.CanaryStep] says how many, and for how long. The other slots are held: they keep the stable spec, and
// what is lost of them is made anew of that one. A task of the new spec that fails before the last step is over fails the rollout, however long it was well. After the last
// step the rest follows as in any other rollout.
//
// The share of the tasks is the share of the requests, since each healthy task of a service gets as many.
//
// A blue-green rollout has steps, too: all new tasks are made beside the old ones and watched, then names and ports lead to them at once, and after a while the old ones are
// stopped. state.Service.Aside says which of the two get no requests.

// Steps are those of the target's canary, or those that a blue-green rollout comes to. The last of the latter begins when names and ports lead to the new tasks.
func Steps(target *manifest.Service) []manifest.CanaryStep {
	bg := target.BlueGreen
	if bg == nil {
		return target.Canary
	}
	steps := []manifest.CanaryStep{{Weight: 100}}
	if len(bg.Analysis) > 0 {
		steps = append(steps, manifest.CanaryStep{Analysis: bg.Analysis})
	}
	if bg.Pause > 0 || bg.Promote {
		steps = append(steps, manifest.CanaryStep{Pause: bg.Pause, Promote: bg.Promote})
	}
	return append(steps, manifest.CanaryStep{Pause: bg.Keep})
}

// Hold marks the slots that keep the stable spec at this step, and their tasks as what they should be. A slot that has the new one keeps that. It is for services that can
// roll back: else there is no stable spec to keep.
func Hold(svc state.Service, target *manifest.Service, slots []Slot) {
	if !Canary(svc, target) {
		return
	}
	total, fresh, moved := 0, 0, false
	for _, slot := range slots {
		if slot.Extra || slot.Held != nil { // the partition keeps it from all steps
			continue
		}
		total++
		if cur, old := split(slot.Tasks); cur != nil {
			fresh++
			moved = moved || len(old) > 0 || !cur.Made.Before(svc.Started)
		}
	}
	if fresh == total && !moved { // the change was set on the tasks in place: nothing is there to try
		return
	}
	room := share(target, svc.Stage, total) - fresh
	for i := range slots {
		slot := &slots[i]
		if target.Stateful || target.Autoscale != nil { // its updates begin with the last one; and what is tried leaves first when fewer are needed, not what serves
			slot = &slots[len(slots)-1-i]
		}
		if cur, _ := split(slot.Tasks); slot.Extra || slot.Held != nil || cur != nil {
			continue
		}
		if room > 0 {
			room--
			continue
		}
		keeps := state.Kept{Spec: svc.Stable, Revision: svc.StableRevision}
		if svc.Kept != nil && first(slot.Tasks, func(t *Task) bool { return t.Spec == svc.Kept.Spec && t.Desired != state.DesiredStop }) != nil {
			keeps = *svc.Kept
		}
		slot.keep(svc, keeps, nil)
	}
}

// Keep marks the slots that the partition of a stateful service leaves at the version that they have, and their tasks as what they should be. That is the version of the slot's
// newest task that came up, unless it was rolled back from; without one, it is that of the other slots that are kept. gone are the tasks on nodes that are gone, by slot. The
// first version of a service comes to all slots: there is no other.
func Keep(svc state.Service, target *manifest.Service, slots []Slot, gone map[int][]Task) {
	if target.Partition == 0 || svc.Stable == "" {
		return
	}
	for i := range slots {
		slot := &slots[i]
		if cur, _ := split(slot.Tasks); slot.Extra || slot.Number > target.Partition || cur != nil {
			continue
		}
		keeps, gen := state.Kept{Spec: svc.Stable, Revision: svc.StableRevision}, 0
		if svc.Kept != nil {
			keeps = *svc.Kept
		}
		for _, tasks := range [][]Task{slot.Tasks, gone[slot.Number]} {
			for _, t := range tasks {
				if t.Desired != state.DesiredStop && !t.Done.IsZero() && t.Spec != svc.Bad && t.Gen > gen {
					keeps, gen = state.Kept{Spec: t.Spec, Revision: t.Revision}, t.Gen
				}
			}
		}
		if keeps.Spec != svc.Target {
			slot.keep(svc, keeps, gone[slot.Number])
		}
	}
}

// keep has a slot keep a spec, with its tasks on nodes that are gone.
func (s *Slot) keep(svc state.Service, spec state.Kept, gone []Task) {
	s.Held = &spec
	for _, tasks := range [][]Task{s.Tasks, gone} {
		for i := range tasks {
			t := &tasks[i]
			t.Current = t.Spec == spec.Spec && t.Restart >= svc.Restart && !t.Displaced
		}
	}
}

// Canary says whether a service is in a step of a canary, or of a blue-green rollout. The first spec of a service is none: there is nothing to compare it with.
func Canary(svc state.Service, target *manifest.Service) bool {
	return svc.Stage < len(Steps(target)) && svc.Stable != "" && svc.Stable != svc.Target && svc.Bad == "" && svc.Step != state.StepDone
}

// share is how many slots are to have the new spec at a step: what the last step up to it says that says something of that.
func share(target *manifest.Service, stage, total int) int {
	n := 0
	for _, step := range Steps(target)[:stage+1] {
		switch {
		case step.Weight > 0:
			n = (total*step.Weight + 99) / 100
		case step.Replicas > 0:
			n = min(step.Replicas, total)
		}
	}
	return n
}

// inStep says whether a step of a canary is under way, which a change that was set in place does not have.
func (m *machine) inStep() bool {
	if !m.in.CanRollBack || !Canary(m.out.Service, &m.in.Target) {
		return false
	}
	if m.idle() {
		return true
	}
	for _, slot := range m.in.Slots {
		if slot.Held != nil && slot.Number <= m.in.Target.Partition {
			continue
		}
		if cur, old := split(slot.Tasks); !slot.Extra && (slot.Held != nil || cur == nil || len(old) > 0 || !m.adopted(cur)) {
			return true
		}
	}
	return false
}

// idle says whether a service that is scaled has no tasks for now: there is nothing to try the new version on, unless it needs no new tasks.
func (m *machine) idle() bool {
	return m.in.Target.Autoscale != nil && m.in.Target.BlueGreen == nil && !m.in.InPlace && m.in.Target.Replicas == 0
}

// advance ends a step whose tasks are there and well, once its time is over or a person says so.
func (m *machine) advance() {
	svc := &m.out.Service
	step := Steps(&m.in.Target)[svc.Stage]
	if step.Promote || svc.Halted != nil || m.idle() {
		return
	}
	if found, _ := analysed(step.Analysis, svc.Metrics); found == Unmeasured || found == Inconclusive {
		return
	}
	if end := PausedUntil(*svc, &m.in.Target); m.in.Now.Before(end) {
		m.wake(end)
		return
	}
	next(svc, m.in.Now)
	m.wake(m.in.Now)
}

// stands says whether every slot has a new task that is well and was watched.
func (m *machine) stands() bool {
	if m.unmade > 0 || len(m.out.Moves) > 0 {
		return false
	}
	all := true
	for _, slot := range m.in.Slots {
		cur, _ := split(slot.Tasks)
		if slot.Extra || slot.Away {
			continue
		}
		if cur == nil || cur.Done.IsZero() || !cur.Report.Ready() {
			return false
		}
		if end := m.from(cur, cur.Done).Add(m.policy.Monitor.Std()); m.in.Now.Before(end) {
			m.wake(end)
			all = false
		}
	}
	return all
}

// part says which tasks of a blue-green rollout get no requests.
func (m *machine) part() {
	svc := &m.out.Service
	if m.in.Target.BlueGreen == nil || svc.Bad != "" || svc.Step == state.StepDone {
		return // what GoBack said, or what is left of another rollout, is true until the end
	}
	last := len(Steps(&m.in.Target)) - 1
	if m.beside && svc.Stage > last { // the old ones are stopped next, and get no request before that
		return
	}
	was := svc.Aside
	svc.Aside = nil
	if !m.inStep() {
		return
	}
	aside, serve := []string{svc.Target}, m.servedBefore()
	if svc.Stage == last {
		aside, serve = nil, false
	}
	for _, slot := range m.in.Slots {
		_, old := split(slot.Tasks)
		for _, t := range old {
			if t.Spec == svc.Target { // it is to be restarted, and is no other version
				continue
			}
			if svc.Stage < last && !slices.Contains(was, t.Spec) {
				serve = true
			} else if at, there := slices.BinarySearch(aside, t.Spec); !there { // what got no requests before a newer version came gets none because of that
				aside = slices.Insert(aside, at, t.Spec)
			}
		}
	}
	if serve || svc.Stage == last { // else there is nobody else to serve
		svc.Aside = aside
	}
}

// servedBefore says whether names and ports lead to the version before the one of a blue-green rollout, and will until that is over.
func (m *machine) servedBefore() bool {
	svc := &m.in.Service
	return m.beside && !m.in.InPlace && svc.Stage < len(Steps(&m.in.Target))-1 && slices.Contains(svc.Aside, svc.Target) && !slices.Contains(svc.Aside, svc.Stable)
}

// switched says whether names and ports lead to the new tasks of a blue-green rollout, while the old ones are kept for a while.
func (m *machine) switched() bool {
	svc := &m.in.Service
	return m.beside && svc.Stage == len(Steps(&m.in.Target))-1 && !slices.Contains(svc.Aside, svc.Target)
}

// servesOn has the version before serve on in a slot, until names and ports lead to the new tasks of a blue-green rollout: its task there may be lost or have to leave its
// node, or the slot may be a new one. It says whether the slot waits for that.
func (m *machine) servesOn(slot Slot, cur *Task, old []*Task) bool {
	svc := &m.in.Service
	if !m.servedBefore() {
		return false
	}
	var serves *Task
	for _, t := range old {
		if !slices.Contains(svc.Aside, t.Spec) && !t.Displaced {
			serves = t
		}
	}
	switch {
	case serves == nil && !Full(slot.Tasks):
		if live := slices.DeleteFunc(slices.Clone(slot.Tasks), func(t Task) bool { return t.Desired == state.DesiredStop }); len(live) > 1 { // there are never more than two
			for i := range live {
				if t := &live[i]; slices.Contains(svc.Aside, t.Spec) {
					m.stop(slot, []*Task{t}, state.Reason{ID: ReasonSuperseded, Message: "will be recreated once the previous version serves its slot again"})
				}
			}
		}
		why := state.Reason{ID: ReasonMissing, Message: fmt.Sprintf("%s serves traffic until the switch to the new version", svc.StableRevision)}
		m.add(Move{Verb: Make, Slot: slot.Number, Held: &state.Kept{Spec: svc.Stable, Revision: svc.StableRevision}, Why: why})
		return true
	case serves != nil && serves.Done.IsZero() && !serves.Report.Ready() && cur == nil && len(old) > 1 && !m.overdue(serves): // the new version comes when that took the other one's place
		return true
	case serves != nil && serves.Report.Ready() && (cur != nil || svc.Step == state.StepPaused): // else replace does that
		m.stop(slot, slices.DeleteFunc(slices.Clone(old), func(t *Task) bool { return t == serves || !t.Displaced || slices.Contains(svc.Aside, t.Spec) }),
			state.Reason{ID: ReasonUpdate, Message: "replaced by " + serves.ID})
	}
	return false
}

// PausedUntil is when the pause of the step that a canary is in is over: log time. Other steps are over when their tasks are well.
func PausedUntil(svc state.Service, target *manifest.Service) time.Time {
	pause := Steps(target)[svc.Stage].Pause.Std()
	if pause == 0 {
		return time.Time{}
	}
	if svc.StageAt.IsZero() { // the first step
		return svc.Started.Add(pause)
	}
	return svc.StageAt.Add(pause)
}

// GoBack makes the stable spec the target again, instead of the one given. The service's Reason says why; tasks are those of the service on nodes that are
// there.
func GoBack(svc *state.Service, from *manifest.Service, tasks []Task, now time.Time) {
	svc.Bad, svc.BadRevision = svc.Target, svc.Revision
	svc.Target, svc.Revision = svc.Stable, svc.StableRevision
	svc.Step, svc.Started, svc.Failed, svc.Stage, svc.StageAt, svc.Metrics, svc.Halted = state.StepRollback, now, nil, 0, time.Time{}, nil, nil
	if from.BlueGreen != nil && slices.Contains(svc.Aside, svc.Stable) {
		served := !slices.Contains(svc.Aside, svc.Bad)
		svc.Aside = nil
		if !served || covers(tasks, svc.Target, svc.Bad) { // else each of the new ones serves on until its slot has an old one again
			svc.Aside = []string{svc.Bad}
		}
	}
}

// covers says whether tasks of one spec are well in each slot that tasks of the other serve in.
func covers(tasks []Task, spec, other string) bool {
	well := map[int]bool{}
	for i := range tasks {
		if tasks[i].Spec == spec && serving(tasks[i:i+1]) {
			well[tasks[i].Slot] = true
		}
	}
	for i := range tasks {
		if tasks[i].Spec == other && serving(tasks[i:i+1]) && !well[tasks[i].Slot] {
			return false
		}
	}
	return true
}

// Pause keeps a rollout where it is, as a person says, until [Promote]. It says whether one is under way; what goes back goes on.
func Pause(svc *state.Service, why state.Reason) bool {
	if svc.Step != state.StepUpdating && svc.Step != state.StepMonitoring || svc.Halted != nil {
		return false
	}
	svc.Halted = &why
	return true
}

// Promote lets a rollout go on that a person paused; else it ends the step that a canary is in, or all of them. It says whether there was anything to do: names and ports are
// not led to new tasks of a blue-green rollout that are not well yet.
func Promote(svc *state.Service, target *manifest.Service, full bool, now time.Time) bool {
	halted := svc.Halted != nil
	if svc.Halted = nil; halted && !full {
		return true
	}
	steps := Steps(target)
	if !Canary(*svc, target) || svc.Step == state.StepPaused || target.BlueGreen != nil && svc.Stage == 0 {
		return halted
	}
	next(svc, now)
	switch {
	case full && target.BlueGreen == nil:
		svc.Stage = len(steps)
	case full: // names and ports lead to the new tasks; the old ones run on for a while all the same
		svc.Stage = max(svc.Stage, len(steps)-1)
	}
	return true
}

// Retry forgets that a spec was rolled back, so that it is rolled out again.
func Retry(svc *state.Service) {
	svc.Bad, svc.BadRevision, svc.Along, svc.Reason = "", manifest.Revision{}, false, state.Reason{}
	svc.BadReason = state.Reason{}
}

func next(svc *state.Service, now time.Time) {
	svc.Stage++
	svc.StageAt, svc.Metrics, svc.Step = now, nil, state.StepUpdating
}
