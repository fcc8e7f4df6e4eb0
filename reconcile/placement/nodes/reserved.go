package nodes

import (
	"fmt"
	"strconv"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The resources that every node has. Generic ones go by their own names.
const (
	cpus   = "CPUs"
	memory = "of memory"
)

// Reserved returns what a task reserves, by resource.
func Reserved(spec *manifest.Service) map[string]int64 {
	amounts := map[string]int64{}
	for i := range spec.Containers {
		r := &spec.Containers[i].Resources
		amounts[cpus] += int64(r.ReserveCPU)
		amounts[memory] += int64(r.ReserveMemory)
		for _, kind := range state.Keys(r.Generic) {
			amounts[kind] += r.Generic[kind]
		}
	}
	return amounts
}

// Holder is a task that holds its reservations on a node.
type Holder struct {
	Node string
	Spec *manifest.Service
}

// Holders returns the newest live task of each slot, by slot key. A replacement may share the room of its predecessor.
func Holders(v *state.View, specOf func(*state.Task) *manifest.Service) map[string]Holder {
	holders, generations := map[string]Holder{}, map[string]int{}
	for _, e := range v.Tasks.All() {
		t := &e.Value
		slot := state.SlotKey(t.Key(), t.Slot)
		isLive := t.Desired != state.DesiredStop && t.Ended.IsZero()
		if spec := specOf(t); spec != nil && isLive && t.Gen >= generations[slot] {
			holders[slot] = Holder{t.Node, spec}
			generations[slot] = t.Gen
		}
	}
	return holders
}

// Excess is a resource of which tasks reserve more than their node has.
type Excess struct {
	Node, Resource string
	Amounts        string // such as "4 CPUs, and it has 2"
}

// IsCPU reports whether the resource is CPU time.
func (e Excess) IsCPU() bool { return e.Resource == cpus }

// Excesses lists what the holders overcommit, by node and resource. It leaves out the nodes that are gone.
func Excesses(v *state.View, holders map[string]Holder) (all []Excess) {
	totals := map[string]map[string]int64{}
	for _, slot := range state.Keys(holders) {
		h := holders[slot]
		if totals[h.Node] == nil {
			totals[h.Node] = map[string]int64{}
		}
		amounts := Reserved(h.Spec)
		for _, resource := range state.Keys(amounts) {
			totals[h.Node][resource] += amounts[resource]
		}
	}
	for id, e := range v.Nodes.All() {
		for _, resource := range state.Keys(totals[id]) {
			capacity, format := capacityOf(&e.Value, resource)
			if total := totals[id][resource]; total > capacity && e.Value.Gone == nil {
				all = append(all, Excess{id, resource, fmt.Sprintf("%s %s, and it has %s", format(total), resource, format(capacity))})
			}
		}
	}
	return all
}

// capacityOf returns how much a node has of a resource, and how to print an amount of it.
func capacityOf(n *state.Node, resource string) (int64, func(int64) string) {
	switch resource {
	case cpus:
		return int64(n.CPU), func(amount int64) string { return manifest.CPU(amount).String() }
	case memory:
		return int64(n.Memory), func(amount int64) string { return manifest.Bytes(amount &^ (1<<20 - 1)).String() }
	}
	return n.Generic[resource], func(amount int64) string { return strconv.FormatInt(amount, 10) }
}
