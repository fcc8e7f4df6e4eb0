package reconcile

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// Due is Index.Due for a view alone.
func Due(v *state.View, decided uint64, wakes map[string]time.Time, now time.Time) []string {
	return NewIndex(v).Due(decided, wakes, now)
}

// Due lists the stacks that have to be decided again, sorted: those that something changed for since all were decided at the log index given, those whose wake time
// came, and, when something gave up a place, those that wait for one, or may have a better one. Deciding only these gives what deciding all would give.
func (ix *Index) Due(decided uint64, wakes map[string]time.Time, now time.Time) []string {
	v := ix.v
	set := map[string]bool{}
	all := decided == 0
	for _, table := range []string{"stacks", "services", "tasks", "reports"} {
		changed, complete := v.Since(decided, table)
		all = all || !complete
		for _, k := range changed {
			name, _, _ := strings.Cut(k, "/")
			set[name] = true
		}
	}
	nodes, _ := v.Since(decided, "nodes")
	all = all || len(nodes) > 0
	// A task that is gone leaves its place, one that changed in place may have left a port, and a network its subnet.
	tasks, _ := v.Since(decided, "tasks")
	volumes, _ := v.Since(decided, "volumes") // nor may a task start before the data that it would find are removed
	for _, key := range volumes {
		id, _, _ := strings.Cut(key, "/")
		n, known := v.Nodes.Get(id)
		all = all || !known || n.Value.Gone != nil // whoever waited for that node may go elsewhere
	}
	networks, _ := v.Since(decided, "networks")
	specs, _ := v.Since(decided, "specs") // what their images run on may be found out later
	specs = slices.DeleteFunc(specs, func(hash string) bool {
		e, _ := v.Specs.Get(hash)
		return len(e.Value.Platforms) == 0
	})
	if len(specs) > 0 && !all {
		for key, s := range v.Services.All() {
			if _, is := slices.BinarySearch(specs, s.Value.Target); is {
				name, _, _ := strings.Cut(key, "/")
				set[name] = true
			}
		}
	}
	stacks, _ := v.Since(decided, "stacks") // a stack that returns to Git no longer blocks its data
	if len(tasks)+len(volumes)+len(networks)+len(stacks) > 0 && !all {
		for _, stack := range ix.served().watch {
			set[stack.name] = true
		}
	}
	if all {
		for name := range v.Stacks.All() {
			set[name] = true
		}
	}
	for _, name := range state.Keys(wakes) {
		if !now.Before(wakes[name]) {
			set[name] = true
		}
	}
	return state.Keys(set)
}
