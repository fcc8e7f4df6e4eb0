package hook

import (
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/traffic/address"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

// maxUnplaced limits the services that a message lists.
const maxUnplaced = 50

// capacityWatch times shortages and idle nodes. A new leader starts the times again.
type capacityWatch struct {
	nodes      int
	shortSince time.Time
	idleSince  map[string]time.Time
}

// observe returns what to request, or nil if the hook has no bounds. It asks for one node at a time, because only the
// scheduler can tell whether a new machine was enough.
func (w *capacityWatch) observe(v *state.View, bounds api.HookSettings, now time.Time) *api.HookCapacity {
	if bounds.MaxNodes == 0 {
		return nil
	}
	c := &api.HookCapacity{}
	for _, e := range v.Nodes.All() {
		if isCounted(&e.Value) {
			c.Nodes++
		}
	}
	c.WantedNodes = max(c.Nodes, bounds.MinNodes)
	unplaced := unplacedServices(v)
	if len(unplaced) == 0 {
		w.shortSince = time.Time{}
	} else if w.shortSince.IsZero() || c.Nodes > w.nodes {
		w.shortSince = now
	}
	w.nodes = c.Nodes
	if len(unplaced) > 0 && now.Sub(w.shortSince) >= bounds.GrowAfter.Std() {
		c.Unplaced = unplaced[:min(len(unplaced), maxUnplaced)]
		c.WantedNodes = max(c.WantedNodes, min(c.Nodes+1, bounds.MaxNodes))
	}
	idle, spare := map[string]time.Time{}, c.Nodes-max(bounds.MinNodes, 1)
	for _, id := range idleNodes(v) {
		since, wasIdle := w.idleSince[id]
		if !wasIdle {
			since = now
		}
		idle[id] = since
		if len(unplaced) > 0 || now.Sub(since) < bounds.IdleAfter.Std() {
			continue
		}
		// A drain is either the first step of accepting an offer, or maintenance.
		if isCounted(&v.Nodes.Ref(id).Value) {
			if spare--; spare < 0 {
				continue
			}
		} else if !wasOffered(v, id) {
			continue
		}
		c.Removable = append(c.Removable, describeNode(v, id))
	}
	w.idleSince = idle
	return c
}

func wasOffered(v *state.View, id string) bool {
	last, _ := deliveries.Get(v, singleton)
	c := last.Value.Message.Capacity
	return c != nil && slices.ContainsFunc(c.Removable, func(n api.HookNode) bool { return n.ID == id })
}

func isCounted(n *state.Node) bool {
	return n.Gone == nil && !n.Joining() && n.Availability != state.Drained && !n.OutsidePool
}

// unplacedServices lists the services that another machine could help. It cannot help one that is tied to its data,
// or that the quota of its stack holds back.
func unplacedServices(v *state.View) (list []api.HookUnplaced) {
	for key, e := range v.Services.All() {
		lacksRoom := e.Value.Reason.ID == catalog.TaskUnplaced && e.Value.Reason.Cause.Code != state.CauseQuota
		if spec := v.Specs.Ref(e.Value.Target); lacksRoom && spec != nil && !spec.Value.Service.IsGlobal() {
			list = append(list, api.HookUnplaced{Service: key, Reason: e.Value.Reason.Message})
		}
	}
	if len(list) == 0 {
		return nil
	}
	for key, e := range v.Volumes.All() {
		if e.Value.Service != "" { // it belongs to one slot, and other slots can start elsewhere
			continue
		}
		users, _ := volumes.Users(v, key)
		list = slices.DeleteFunc(list, func(u api.HookUnplaced) bool { return slices.Contains(users, u.Service) })
	}
	return list
}

// idleNodes returns the reachable workers that have no data, no floating address and only tasks of global services.
// A paused node is left alone, since an operator is working on it.
func idleNodes(v *state.View) (ids []string) {
	isBusy := map[string]bool{}
	for _, e := range v.Volumes.All() {
		isBusy[e.Value.Node] = true
	}
	for _, e := range volumes.Standbys.All(v) {
		isBusy[e.Value.To] = true
	}
	for _, id := range address.Holders(v) {
		isBusy[id] = true
	}
	for id, e := range v.Tasks.All() {
		if isBusy[e.Value.Node] {
			continue
		}
		spec := v.Specs.Ref(e.Value.Spec)
		r, _ := v.Reports.Get(id)
		hasFinished := r.Value.HasFinished()
		isBusy[e.Value.Node] = !hasFinished && (spec == nil || !spec.Value.Service.IsGlobal())
	}
	for id, e := range v.Nodes.All() {
		n := &e.Value
		isKnown := n.Gone == nil && n.Stuck == "" && !n.Joining() // otherwise its volumes may be unreported
		if n.Role == state.RoleWorker && !n.OutsidePool && isKnown && n.Availability != state.Paused && !isBusy[id] {
			ids = append(ids, id)
		}
	}
	return ids
}
