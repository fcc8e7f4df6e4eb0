package rollout

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/service/transition"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// A canary updates some slots first, as its [manifest.CanaryStep] list says. The other slots are
// held on the stable spec, also when their tasks are recreated. Any failure of a new task before
// the last step ends fails the rollout. Then the remaining slots are updated normally. [Share]
// splits the traffic.
//
// A blue-green rollout starts all new tasks beside the old ones, switches traffic at once, and
// stops the old tasks later. [state.Service.Aside] lists the idle specs, which receive no traffic.

// Steps returns the canary steps, or the equivalent steps of a blue-green rollout, whose last step
// begins with the traffic switch.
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

// Hold marks the slots that stay on the stable spec during the current step. Updated slots stay
// updated. The service must be able to roll back.
func Hold(svc state.Service, target *manifest.Service, slots []Slot) {
	if !Canary(svc, target) {
		return
	}
	total, fresh, moved := 0, 0, false
	for _, slot := range slots {
		if slot.Extra || slot.Held != nil { // surplus, or held by the partition
			continue
		}
		total++
		if cur, old := splitCurrent(slot.Tasks); cur != nil {
			fresh++
			moved = moved || len(old) > 0 || !cur.Made.Before(svc.Started)
		}
	}
	if fresh == total && !moved { // an in-place update needs no canary
		return
	}
	room := canarySize(target, svc.Stage, total) - fresh
	for i := range slots {
		slot := &slots[i]
		// stateful updates start at the last slot, and scaling down removes canaries first
		if target.Stateful || target.Autoscale != nil || target.AddsCanaryTask() {
			slot = &slots[len(slots)-1-i]
		}
		if cur, _ := splitCurrent(slot.Tasks); slot.Extra || slot.Held != nil || cur != nil {
			continue
		}
		if room > 0 {
			room--
			continue
		}
		keeps := state.Kept{Spec: svc.Stable, Revision: svc.StableRevision}
		if svc.Kept != nil && findTask(slot.Tasks, func(t *Task) bool {
			return t.Spec == svc.Kept.Spec && t.Desired != state.DesiredStop
		}) != nil {
			keeps = *svc.Kept
		}
		slot.keep(svc, keeps, nil)
	}
}

// Keep marks the slots that a partition holds back. Each keeps the spec of its newest task that
// became ready and was not rolled back, or otherwise that of the other held slots. gone holds the
// tasks on lost nodes, by slot. The first deployment ignores the partition.
func Keep(svc state.Service, target *manifest.Service, slots []Slot, gone map[int][]Task) {
	if target.Partition == 0 || svc.Stable == "" {
		return
	}
	for i := range slots {
		slot := &slots[i]
		if cur, _ := splitCurrent(slot.Tasks); slot.Extra || slot.Number > target.Partition || cur != nil {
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

// keep holds a slot, including its lost tasks, on a spec.
func (s *Slot) keep(svc state.Service, spec state.Kept, gone []Task) {
	s.Held = &spec
	for _, tasks := range [][]Task{s.Tasks, gone} {
		for i := range tasks {
			t := &tasks[i]
			isKept := t.Spec == spec.Spec || t.HasOldValues && spec.Spec == svc.Stable
			t.Current = isKept && t.Restart >= svc.Restart && !t.Displaced
		}
	}
}

// Canary reports whether a service is in a canary or blue-green step. A first deployment never is.
func Canary(svc state.Service, target *manifest.Service) bool {
	isUpdate := svc.Stable != "" && svc.Stable != svc.Target && svc.Bad == ""
	return svc.Stage < len(Steps(target)) && isUpdate && svc.Step != state.StepDone
}

// canarySize returns how many slots run the new spec at a step.
func canarySize(target *manifest.Service, stage, total int) int {
	n := 0
	for _, step := range Steps(target)[:stage+1] {
		if step.Weight > 0 || step.Replicas > 0 {
			n = step.NewTasks(total)
		}
	}
	return n
}

// Share returns the percentage of traffic for the canary, given the numbers of canary and stable
// tasks that serve. If ok is false, all tasks get equal shares. Routes and virtual IPs both use it.
func Share(svc *state.Service, target *manifest.Service, canary, stable int) (percent int, ok bool) {
	hasBoth := canary > 0 && stable > 0
	if !hasBoth || target.BlueGreen != nil || !Canary(*svc, target) {
		return 0, false
	}
	for _, step := range target.Canary[:svc.Stage] {
		if step.Weight > 0 || step.Replicas > 0 {
			percent = step.Weight
		}
	}
	switch step := target.Canary[svc.Stage]; {
	case step.Replicas > 0:
		return 0, false
	case step.Weight > 0: // its tasks are still starting, so the share grows with them
		percent = min(max(percent, 100*canary/(canary+stable)), step.Weight)
	}
	return percent, percent > 0
}

// isInStep reports whether a canary step is in progress. In-place updates have none.
func (m *machine) isInStep() bool {
	if !m.in.CanRollBack || !Canary(m.out.Service, &m.in.Target) {
		return false
	}
	if m.isScaledToZero() {
		return true
	}
	for _, slot := range m.in.Slots {
		if slot.Held != nil && slot.Number <= m.in.Target.Partition {
			continue
		}
		if cur, old := splitCurrent(slot.Tasks); !slot.Extra &&
			(slot.Held != nil || cur == nil || len(old) > 0 || !m.isAdopted(cur)) {
			return true
		}
	}
	return false
}

// isScaledToZero reports whether a canary must wait because autoscaling has left no task to test.
func (m *machine) isScaledToZero() bool {
	return m.in.Target.Autoscale != nil && m.in.Target.BlueGreen == nil && !m.in.InPlace && m.in.Target.Replicas == 0
}

// finishStep advances past a healthy step once its pause and analysis are over.
func (m *machine) finishStep() {
	svc := &m.out.Service
	steps := Steps(&m.in.Target)
	step := steps[svc.Stage]
	if step.Promote || svc.Halted != nil || m.isScaledToZero() {
		return
	}
	if found, _ := evaluateAnalysis(step.Analysis, svc.Metrics); found == Unmeasured || found == Inconclusive {
		return
	}
	if m.isBefore(PausedUntil(*svc, &m.in.Target)) {
		return
	}
	transition.AdvanceStage(svc, m.in.Now)
	if svc.SkipsSteps { // the new tasks of a blue-green rollout are ready, so the switch follows
		svc.Stage = max(svc.Stage, len(steps)-1)
	}
	m.wakeAt(m.in.Now)
}

// isGreenReady reports whether every slot has a ready new task that has passed the monitor period.
func (m *machine) isGreenReady() bool {
	if m.outdated > 0 || len(m.out.Moves) > 0 {
		return false
	}
	all := true
	for _, slot := range m.in.Slots {
		cur, _ := splitCurrent(slot.Tasks)
		if slot.Extra || slot.Away {
			continue
		}
		if cur == nil || cur.Done.IsZero() || !cur.Report.Ready() {
			return false
		}
		if m.isBefore(m.startOf(cur, cur.Done).Add(m.policy.Monitor.Std())) {
			all = false
		}
	}
	return all
}

// updateIdleSpecs sets which specs of a blue-green rollout receive no traffic.
func (m *machine) updateIdleSpecs() {
	svc := &m.out.Service
	if m.in.Target.BlueGreen == nil || svc.Bad != "" || svc.Step == state.StepDone {
		return // the current list holds until the rollout ends
	}
	last := len(Steps(&m.in.Target)) - 1
	if m.blueGreen && svc.Stage > last { // the old tasks stay idle until they stop
		return
	}
	was := svc.Aside
	svc.Aside = nil
	if !m.isInStep() {
		return
	}
	aside, serve := []string{svc.Target}, m.isBeforeSwitch()
	if svc.Stage == last {
		aside, serve = nil, false
	}
	for _, slot := range m.in.Slots {
		_, old := splitCurrent(slot.Tasks)
		for _, t := range old {
			if t.Spec == svc.Target { // a restart, not another version
				continue
			}
			if svc.Stage < last && !slices.Contains(was, t.Spec) {
				serve = true
				// a superseded idle version stays idle
			} else if at, there := slices.BinarySearch(aside, t.Spec); !there {
				aside = slices.Insert(aside, at, t.Spec)
			}
		}
	}
	if serve || svc.Stage == last { // otherwise only the new tasks can serve
		svc.Aside = aside
	}
}

// isBeforeSwitch reports whether the stable version of a blue-green rollout still receives the
// traffic.
func (m *machine) isBeforeSwitch() bool {
	svc := &m.in.Service
	isTargetIdle := slices.Contains(svc.Aside, svc.Target) && !slices.Contains(svc.Aside, svc.Stable)
	return m.blueGreen && !m.in.InPlace && svc.Stage < len(Steps(&m.in.Target))-1 && isTargetIdle
}

// isAfterSwitch reports whether the new version receives the traffic while the old tasks are kept.
func (m *machine) isAfterSwitch() bool {
	svc := &m.in.Service
	return m.blueGreen && svc.Stage == len(Steps(&m.in.Target))-1 && !slices.Contains(svc.Aside, svc.Target)
}

// keepStableServing makes sure that a slot has a stable task before the switch, after node loss, a
// drain or scaling up. It reports whether the slot is waiting for that task.
func (m *machine) keepStableServing(slot Slot, cur *Task, old []*Task) bool {
	svc := &m.in.Service
	if !m.isBeforeSwitch() {
		return false
	}
	hasOldValues := func(t *Task) bool { return t.HasOldValues && !t.Displaced }
	if slices.ContainsFunc(old, hasOldValues) && m.in.MayRunStable != nil && m.in.MayRunStable(slot.Number) {
		getsTraffic := func(t *Task) bool { return t == nil || !slices.Contains(svc.Aside, t.Spec) }
		idle := slices.DeleteFunc(append(slices.Clone(old), cur), getsTraffic)
		m.stop(slot, idle, state.Reason{ID: catalog.TaskSuperseded, Message: "will be recreated once the previous version has its new secret"})
		return true
	}
	var serves *Task
	for _, t := range old {
		if !slices.Contains(svc.Aside, t.Spec) && !t.Displaced {
			serves = t
		}
	}
	starting := serves != nil && serves.Done.IsZero() && !serves.Report.Ready()
	ready := serves != nil && serves.Report.Ready()
	switch {
	case serves == nil && !Full(slot.Tasks):
		// a slot has at most two live tasks
		if live := slices.DeleteFunc(slices.Clone(slot.Tasks), func(t Task) bool {
			return t.Desired == state.DesiredStop
		}); len(live) > 1 {
			for i := range live {
				if t := &live[i]; slices.Contains(svc.Aside, t.Spec) {
					m.stop(slot, []*Task{t}, state.Reason{
						ID:      catalog.TaskSuperseded,
						Message: "will be recreated once the previous version serves its slot again",
					})
				}
			}
		}
		why := plan.Reasonf(catalog.TaskMissing, "%s serves traffic until the switch to the new version", svc.StableRevision)
		m.addMove(Move{
			Verb: Make,
			Slot: slot.Number,
			Held: &state.Kept{Spec: svc.Stable, Revision: svc.StableRevision},
			Why:  why,
		})
		return true
	case starting && cur == nil && len(old) > 1 && !m.isOverdue(serves): // finish moving the stable task first
		return true
	case ready && (cur != nil || svc.Step == state.StepPaused): // otherwise startReplacement stops them
		m.stop(slot, slices.DeleteFunc(slices.Clone(old), func(t *Task) bool {
			return t == serves || !t.Displaced || slices.Contains(svc.Aside, t.Spec)
		}),
			state.Reason{ID: ReasonUpdate, Message: "replaced by " + serves.ID})
	}
	return false
}

// PausedUntil returns the log time at which the current step's pause ends, or zero if it has none.
func PausedUntil(svc state.Service, target *manifest.Service) time.Time {
	pause := Steps(target)[svc.Stage].Pause.Std()
	if pause == 0 || svc.SkipsSteps {
		return time.Time{}
	}
	return cmp.Or(svc.StageAt, svc.Started).Add(pause) // the first step has no StageAt
}

// GoBack starts a rollback from the given spec to the stable one. The caller sets the service's
// Reason. tasks are the service's tasks on reachable nodes.
func GoBack(svc *state.Service, from *manifest.Service, tasks []Task, now time.Time) {
	transition.RollBack(svc, now)
	if from.BlueGreen != nil && slices.Contains(svc.Aside, svc.Stable) {
		served := !slices.Contains(svc.Aside, svc.Bad)
		svc.Aside = nil
		if !served || coversSlots(tasks, svc.Target, svc.Bad) { // otherwise the new tasks serve until they are replaced
			svc.Aside = []string{svc.Bad}
		}
	}
}

// coversSlots reports whether spec has a serving task in every slot in which other has one.
func coversSlots(tasks []Task, spec, other string) bool {
	well := map[int]bool{}
	for i := range tasks {
		if tasks[i].Spec == spec && isServing(&tasks[i]) {
			well[tasks[i].Slot] = true
		}
	}
	for i := range tasks {
		if tasks[i].Spec == other && isServing(&tasks[i]) && !well[tasks[i].Slot] {
			return false
		}
	}
	return true
}

// Pause halts an update until [Promote], and reports whether it did. A rollback cannot be paused.
func Pause(svc *state.Service, why state.Reason) bool {
	if svc.Step != state.StepUpdating && svc.Step != state.StepMonitoring || svc.Halted != nil {
		return false
	}
	svc.Halted = &why
	return true
}

// Promote resumes a halted rollout, or otherwise ends the current step, or all steps if full is
// set. It reports whether anything changed. It never switches traffic to blue-green tasks that are
// not ready.
func Promote(svc *state.Service, target *manifest.Service, full bool, now time.Time) bool {
	halted := svc.Halted != nil
	svc.Halted = nil
	if halted && !full {
		return true
	}
	steps := Steps(target)
	greenStarting := target.BlueGreen != nil && svc.Stage == 0
	if !Canary(*svc, target) || svc.Step == state.StepPaused || greenStarting {
		return halted
	}
	transition.AdvanceStage(svc, now)
	switch {
	case full && target.BlueGreen == nil:
		svc.Stage = len(steps)
	case full: // switch traffic, but still keep the old tasks
		svc.Stage = max(svc.Stage, len(steps)-1)
	}
	return true
}

// Retry forgets that a spec was rolled back, so that it is rolled out again.
func Retry(svc *state.Service) {
	svc.Bad, svc.BadRevision, svc.Along, svc.Reason = "", manifest.Revision{}, false, state.Reason{}
	svc.BadReason = state.Reason{}
	svc.FailedStable = ""
}

// Restart starts a rollout that replaces all tasks of the service.
func Restart(svc *state.Service, now time.Time) { transition.Restart(svc, now) }
