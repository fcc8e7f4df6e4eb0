package forecast

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Simulator runs a decision in which every rollout succeeds at once. The services in late are decided last, which models
// a retry after others have freed resources.
type Simulator func(v *state.View, now plan.Now, late []string) *DryRun

// DryRun is the result of a [Simulator].
type DryRun struct {
	Steps  []plan.Step
	Places map[string][]plan.Placement // of the new tasks, by service
	Gone   map[string]bool             // IDs of the tasks that stop
	// Looks has the findings on the nodes that each stack needs. A missing one is assumed to be no obstacle.
	Looks map[string]state.HostLook
	// HomeOf returns a volume that ties a task to its node, or nil.
	HomeOf func(t state.Task, spec *manifest.Service) *state.Volume
}

// unplaced returns the services that fit nowhere.
func (d *DryRun) unplaced() (keys []string) {
	for _, s := range d.Steps {
		if key := state.ServiceKey(s.Stack, s.Service); s.Action == plan.ActRefuse && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// placements returns the nodes of a service's new tasks, ordered by slot.
func (d *DryRun) placements(key string) []plan.Placement {
	out := slices.Clone(d.Places[key])
	slices.SortFunc(out, func(a, b plan.Placement) int { return cmp.Compare(a.Slot, b.Slot) })
	return out
}

// withFindings returns a view that has what the nodes find at the host paths on which a dry run depends.
func withFindings(v *state.View, ask func(state.HostLook) state.HostLook, now plan.Now, simulate Simulator) (*state.View, error) {
	const maxRounds = 3 // an answer can raise a further question
	fork := state.Fork(v)
	for round := 0; ask != nil && v.Nodes.Len() > 1 && round < maxRounds; round++ {
		looks := simulate(fork.View(), now, nil).Looks
		maps.DeleteFunc(looks, func(_ string, look state.HostLook) bool { return look.IsComplete() })
		if len(looks) == 0 {
			break
		}
		var item state.Item
		answered := state.AnswerLooks(looks, ask)
		for _, stack := range state.Keys(answered) {
			item = append(item, state.HostLooks.Set(stack, answered[stack]))
		}
		if err := plan.ApplyToFork(fork, now, item); err != nil {
			return nil, err
		}
	}
	return fork.View(), nil
}

// addPlacements adds the chosen nodes to the steps, and appends steps for unplaced and preempted
// tasks.
func addPlacements(steps []plan.Step, before, after *state.View, now plan.Now, simulate Simulator) []plan.Step {
	d := simulate(after, now, nil)
	nowhere := d.unplaced()
	for late := nowhere; len(nowhere) > 0; {
		next := simulate(after, now, late)
		still := next.unplaced()
		if len(still) >= len(nowhere) {
			break
		}
		late = append(slices.DeleteFunc(late, func(key string) bool { return slices.Contains(still, key) }), still...)
		d, nowhere = next, still
	}
	changed := map[string]bool{}
	for i := range steps {
		s := &steps[i]
		key := state.ServiceKey(s.Stack, s.Service)
		if s.Service == "" || s.Volume != "" {
			continue
		}
		changed[key] = true
		if after.Nodes.Len() > 1 && s.Action != plan.ActRemove {
			s.Places = d.placements(key)
			s.Warnings = append(s.Warnings, d.portWarnings(after, key)...)
		}
		isRenewal := func(o plan.Step) bool { return len(o.Joined) > 0 && o.Stack == s.Stack && o.Service == s.Service }
		if at := slices.IndexFunc(d.Steps, isRenewal); at >= 0 && s.Action == plan.ActReplace {
			s.Joined = d.Steps[at].Joined
			next := after.ServiceSpec(lookup.Applied(after, s.Stack).Services[s.Service])
			only := "only " + state.ListSome(s.Joined) + ", while the rest of its task runs"
			s.Reason.Message = strings.Replace(s.Reason.Message, describeStrategy(next, 1), only, 1)
		}
		if s.Action == plan.ActUpdate && d.awaitsData(s.Stack) && leavesNodes(before, after, key) {
			s.Action = plan.ActReplace
			s.Reason = plan.Reasonf(plan.ReasonDisplaced, "moves to another node once the data has been copied")
		}
		if moved := countMoves(s); moved > 0 && s.Action == plan.ActUpdate {
			s.Action, s.Reason = plan.ActReplace, plan.Reasonf(plan.ReasonDisplaced,
				"moves and restarts %s; any others are updated in place", state.Count(moved, "task"))
		}
		if s.Reason == plan.InPlaceReason && leavesNodes(before, after, key) {
			s.Reason.Message = "its tasks must move, and restart once another node fits"
		} else if s.Reason == plan.InPlaceReason && enablesRebalancing(before, after, s) {
			s.Reason.Message = "in place; tasks may then move and restart, to spread more evenly"
		}
	}
	d.warnOfOvercommit(steps, before, after)
	var withoutChange []plan.Step
	if len(nowhere) > 0 {
		withoutChange = simulate(before, now, nil).Steps
	}
	wasRefused := func(key string, why state.Reason) bool {
		return lookup.Service(before, key).Reason.SameAs(why) || slices.ContainsFunc(withoutChange, func(s plan.Step) bool {
			return s.Action == plan.ActRefuse && state.ServiceKey(s.Stack, s.Service) == key && s.Reason.SameAs(why)
		})
	}
	for _, s := range d.Steps {
		key := state.ServiceKey(s.Stack, s.Service)
		newRefusal := s.Action == plan.ActRefuse && (changed[key] || !wasRefused(key, s.Reason))
		switch {
		case newRefusal, s.Action == plan.ActStop && s.Reason.ID == plan.ReasonPreempted:
			steps = append(steps, s)
		}
	}
	return steps
}

func enablesRebalancing(before, after *state.View, s *plan.Step) bool {
	old := before.ServiceSpec(lookup.Service(before, state.ServiceKey(s.Stack, s.Service)).Target)
	return !old.Placement.Rebalance && after.ServiceSpec(lookup.Applied(after, s.Stack).Services[s.Service]).Placement.Rebalance
}

// awaitsData reports whether an update of a stack waits for data to be moved or provided.
func (d *DryRun) awaitsData(stack string) bool {
	return slices.ContainsFunc(d.Steps, func(s plan.Step) bool { return s.Stack == stack && plan.AwaitsData(s.Reason) })
}

// leavesNodes reports whether the next version of a service excludes the node of one of its tasks.
func leavesNodes(before, after *state.View, key string) bool {
	stack, name, _ := strings.Cut(key, "/")
	next := after.ServiceSpec(lookup.Applied(after, stack).Services[name])
	cache := nodes.NewCache(after)
	for _, e := range before.TasksOf(key) {
		if e.Value.Desired != state.DesiredStop && !cache.MeetsConstraints(next, e.Value.Node) {
			return true
		}
	}
	return false
}

// countMoves counts the tasks that the step of a dry run takes to another node.
func countMoves(s *plan.Step) (n int) {
	for _, p := range s.Places {
		if p.From != "" {
			n++
		}
	}
	return n
}

// CheckRestart returns why running tasks could not start again if a hold stopped them and the
// changes were applied meanwhile. It returns "" if they could.
func CheckRestart(v *state.View, tasks []state.Task, changes state.Item, now plan.Now, simulate Simulator) string {
	item := slices.Clone(changes)
	for _, t := range tasks {
		svc, _ := v.Services.Get(t.Key())
		spec, _ := v.Specs.Get(t.Spec)
		if node, _ := v.Nodes.Get(t.Node); spec.Value.Service.IsGlobal() && node.Value.Availability != state.Active {
			return t.Key() + " is global, and " + v.NodeName(t.Node) + " accepts no new tasks"
		}
		task, _ := v.Tasks.Get(t.ID)
		svc.Value.Hold = state.HoldStopped
		item = append(append(item, state.Set(t.Key(), svc.Value)), plan.DeleteTask(v, t.ID, task.Version)...)
	}
	fork := state.Fork(v)
	if err := plan.ApplyToFork(fork, now, item); err != nil {
		return err.Error()
	}
	d := simulate(fork.View(), now, nil)
	for _, step := range d.Steps {
		key := state.ServiceKey(step.Stack, step.Service)
		isUnplaced := func(t state.Task) bool {
			return t.Key() == key && slices.Contains(d.Places[key], plan.Placement{Slot: t.Slot})
		}
		if step.Action == plan.ActRefuse && slices.ContainsFunc(tasks, isUnplaced) {
			return key + ": " + step.Reason.Message
		}
	}
	return ""
}
