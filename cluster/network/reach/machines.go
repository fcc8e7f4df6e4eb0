package reach

import (
	"net/netip"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/network/endpoints"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file keeps the listed tasks of this node from seeing those of other machines.

// visibility asks [manifest.CanSee] on behalf of the tasks that are listed for this node.
type visibility struct {
	machine  string
	overlays map[string]bool
}

func (m *Manager) visibilityIn(view *state.View) visibility {
	return visibility{machine: view.NodeName(m.cfg.Node), overlays: view.OverlayNetworks()}
}

func (v visibility) canSee(t endpoints.Task, id string) bool {
	return manifest.CanSee(v.machine, t.Machine, v.overlays[id])
}

// split divides the tasks on a network.
func (v visibility) split(tasks []endpoints.Task, id string) (seen, hidden []endpoints.Task) {
	for _, t := range tasks {
		if v.canSee(t, id) {
			seen = append(seen, t)
		} else {
			hidden = append(hidden, t)
		}
	}
	return seen, hidden
}

// preferSeen leaves out the tasks of other machines, unless there are no others. A service has both while it moves, and
// all clients on this node share its virtual IP.
func (v visibility) preferSeen(tasks []endpoints.Task, id string) []endpoints.Task {
	if seen, _ := v.split(tasks, id); len(seen) > 0 {
		return seen
	}
	return tasks
}

// markElsewhere hides records from the listed tasks of this node.
func markElsewhere(records []names.Record) []names.Record {
	for i := range records {
		records[i].Elsewhere = true
	}
	return records
}

// separation returns the addresses to keep apart on this node's networks. addrOf gives the address of an attachment.
func (m *Manager) separation(v visibility, all []attachment, addrOf func(attachment) netip.Addr) network.Separation {
	var s network.Separation
	for _, a := range all {
		_, isLocalNetwork := m.pass.Networks[a.Network]
		switch addr := addrOf(a); {
		case !isLocalNetwork || !addr.IsValid():
		case !v.canSee(a.task, a.Network):
			s.Elsewhere = append(s.Elsewhere, addr)
		case a.task.Node == m.cfg.Node && a.task.Machine != "":
			s.Here = append(s.Here, addr)
		}
	}
	if len(s.Here) == 0 || len(s.Elsewhere) == 0 {
		return network.Separation{}
	}
	s.Here = slices.Compact(slices.SortedFunc(slices.Values(s.Here), netip.Addr.Compare))
	s.Elsewhere = slices.Compact(slices.SortedFunc(slices.Values(s.Elsewhere), netip.Addr.Compare))
	return s
}

// withoutUnseen removes the attachments that no local task can see. Their fixed IPv6 addresses may repeat local ones.
func (m *Manager) withoutUnseen(v visibility, all []attachment) []attachment {
	hasUnlisted := map[string]bool{} // by network
	for _, a := range all {
		if a.task.Node == m.cfg.Node && a.task.Machine == "" {
			hasUnlisted[a.Network] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(a attachment) bool {
		return !hasUnlisted[a.Network] && !v.canSee(a.task, a.Network)
	})
}

func hasListedTask(s endpoints.Service) bool {
	return slices.ContainsFunc(s.Tasks, func(t endpoints.Task) bool { return t.Machine != "" })
}

// declaringStacks returns the stack whose declaration of each network applies on this node, if it is listed here.
func (v visibility) declaringStacks(view *state.View) map[string]string {
	stacks := map[string]string{}
	for name, e := range view.Stacks.All() {
		release := view.AppliedRelease(&e.Value)
		if release == nil || release.Stack.Machine() != v.machine {
			continue
		}
		for _, n := range release.Stack.Networks {
			if !n.External && !v.overlays[n.Name] {
				stacks[n.Name] = name
			}
		}
	}
	return stacks
}
