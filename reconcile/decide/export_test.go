package decide

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/tally"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Whole builds all parts of an index.
func (ix *Index) Whole() {
	ix.taskIndex()
	ix.projection()
	ix.addresses()
	ix.parts("")
	ix.wants()
	ix.tiedStacks()
	ix.serviceIndex()
	ix.volumeIndex()
}

// Differs tells what of the parts that an index has is not what a new one of the same view has; empty = nothing.
func (ix *Index) Differs() string {
	fresh := NewIndex(ix.v)
	fresh.Whole()
	var out []string
	check := func(what string, have, want any) {
		if !reflect.DeepEqual(have, want) {
			out = append(out, fmt.Sprintf("%s: have\n%+v\nwant\n%+v", what, have, want))
		}
	}
	if ix.tasks != nil {
		packs := schedule.Ask{Service: "a/a", Spec: &manifest.Service{Placement: manifest.Placement{Pack: true}}}
		fresh.tasks.board.Place(packs) // has it make the order of services that pack
		fresh.tasks.board.Undo()
		have, want := dump(ix.tasks.board), dump(fresh.tasks.board)
		if have["packed"] == "" {
			delete(want, "packed")
		}
		check("board", have, want)
		check("leaving", ix.tasks.leaving, fresh.tasks.leaving)
	}
	if ix.projected != nil {
		check("even board", dump(ix.projected.Board), dump(fresh.projected.Board))
		check("newest", ix.projected.newest, fresh.projected.newest)
		check("moving", ix.projected.moving, fresh.projected.moving)
	}
	if ix.addrs != nil {
		check("addresses", ix.addrs.holders, fresh.addrs.holders)
		check("tasks of networks", ix.addrs.tasks, fresh.addrs.tasks)
		check("busy networks", ix.addrs.busy, fresh.addrs.busy)
	}
	if ix.subnets != nil {
		check("subnets", ix.subnets, fresh.subnets)
	}
	if ix.demand != nil {
		check("wants", *ix.demand, *fresh.demand)
	}
	if ix.tied != nil {
		check("tied stacks", ix.tied, fresh.tied)
	}
	if ix.services != nil {
		check("ports", ix.services.ports, fresh.services.ports)
		check("watching stacks", append(tally.Set{}, ix.services.watch...), append(tally.Set{}, fresh.services.watch...))
	}
	if ix.volumes != nil {
		check("volumes", ix.volumes, fresh.volumes)
	}
	for _, hash := range state.Keys(ix.specs) {
		check("spec", ix.specs[hash], fresh.entry(hash))
	}
	for _, hash := range state.Keys(ix.releases) {
		check("release", ix.releases[hash], fresh.release(hash))
	}
	for _, id := range reflect.ValueOf(ix.nodes).Elem().FieldByName("hosts").MapKeys() {
		check("node", ix.nodes.Get(id.String()), fresh.nodes.Get(id.String()))
	}
	return strings.Join(out, "\n")
}

// dump tells all of a board that its answers follow from, but for what it remembers of asks.
func dump(b *schedule.Board) map[string]string {
	v := reflect.ValueOf(b).Elem()
	out := map[string]string{}
	for _, name := range []string{"nodes", "at", "failing", "query", "trying", "tried"} {
		out[name] = fmt.Sprintf("%+v", v.FieldByName(name))
	}
	for _, name := range []string{"images", "quotas"} {
		for it := v.FieldByName(name).MapRange(); it.Next(); {
			out[name+" "+it.Key().String()] = fmt.Sprintf("%+v", it.Value().Elem())
		}
	}
	for it := v.FieldByName("services").MapRange(); it.Next(); {
		var shares []string
		for i := range it.Value().Len() {
			shares = append(shares, fmt.Sprintf("%+v", it.Value().Index(i)))
		}
		slices.Sort(shares)
		out["service "+it.Key().String()] = fmt.Sprint(shares)
	}
	orders := map[string]reflect.Value{"spread": v.FieldByName("spread")}
	if packed := v.FieldByName("packed"); !packed.IsNil() {
		orders["packed"] = packed.Elem()
	}
	for _, name := range slices.Sorted(maps.Keys(orders)) {
		load, sets, filled := orders[name].FieldByName("load"), orders[name].FieldByName("sets"), orders[name].FieldByName("filled")
		full := map[int]string{} // those that are not empty
		for i := range filled.Len() {
			if n := filled.Index(i).Int(); n != 0 {
				full[i] = fmt.Sprint(n, sets.Index(i))
			}
		}
		out[name] = fmt.Sprint(load, full)
	}
	return out
}
