package change

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file ties the stacks whose settings change for each other: a container port moves, or a caller gives up a name.

// edited is a service whose settings differ from those with which it served, under this name or another.
type edited struct {
	Edit
	stack     *pendingStack
	old, next *manifest.Service
	dropped   []string // see droppedAddresses
}

// isUnreadable reports whether the revision has the files of a stack, but cannot render them.
func (p *pendingStack) isUnreadable() bool { return p.next == nil && !p.isRemoved }

func (t *tying) tieEdits(losses []loss) {
	if len(t.pending) == 1 {
		return
	}
	all := t.findEdits(losses)
	t.tieMovedPorts(all)
	for _, p := range t.unreadable {
		t.tieCallersOfUnreadable(p, all, losses)
	}
}

// findEdits lists the edited services. In a stack that does not render, any setting may have changed.
func (t *tying) findEdits(losses []loss) (all []edited) {
	for _, p := range t.unreadable {
		for _, name := range p.stable.Names() {
			if _, old := t.servedSpec(p, name); old != nil {
				edit := EditOf(nil, openPorts(t.View, state.ServiceKey(p.name, name)))
				edit.changesFiles = true
				all = append(all, edited{edit, p, old, old, nil})
			}
		}
	}
	for _, p := range t.pending {
		for _, to := range p.services() {
			key, old := t.servedAs(to, losses)
			if old == nil || to.spec.Job() || !changesSettings(old, to.spec) {
				continue
			}
			edit := EditBetween(old, to.spec, openPorts(t.View, key))
			all = append(all, edited{edit, p, old, to.spec, droppedAddresses(old, to.spec, t.in.Files)})
		}
	}
	return all
}

// servedAs returns the key and spec with which a service has served: its own, or those of the leaving service that it
// resembles most.
func (t *tying) servedAs(to holder, losses []loss) (key string, old *manifest.Service) {
	if _, own := t.servedSpec(to.stack, to.spec.Name); own != nil {
		return to.key(), own
	}
	var best []int
	for _, l := range losses {
		pair := link{l.old, to.user()}
		if l.next != nil || !pair.keepsRepository() {
			continue
		}
		if score := pair.resemblance(); hasMoreThanImage(pair, score) && slices.Compare(score, best) > 0 {
			best = score
			key = state.ServiceKey(l.old.Stack, l.old.Spec.Name)
			old = l.old.Spec
		}
	}
	return key, old
}

// tieMovedPorts ties the two sides of a container port that moves between stacks. Neither works with the other's old
// version.
func (t *tying) tieMovedPorts(all []edited) {
	for _, server := range all {
		for i := 0; server.mayMovePort() && i < len(all); i++ {
			caller := &all[i]
			if caller.stack == server.stack || !SharesNetwork(server.next, caller.next) {
				continue
			}
			keepsName := server.old.Name == server.next.Name // otherwise the old port stays, under the old name
			if keepsName && MovedContainerPort(server.Edit, caller.calling(server.old, caller.dropped)) != "" {
				t.follow(server.stack.name, caller.stack.name)
				t.follow(caller.stack.name, server.stack.name)
			}
		}
	}
}

// tieCallersOfUnreadable ties a stack that does not render to the callers whose new upstream it may have. They stop
// mentioning one of its names, or one that leaves in the commit that breaks it.
func (t *tying) tieCallersOfUnreadable(p *pendingStack, all []edited, losses []loss) {
	var names []Holding
	for _, name := range p.stable.Names() {
		spec := t.View.ServiceSpec(p.stable.Services[name])
		names = append(names, slices.DeleteFunc(Holdings(spec), func(h Holding) bool { return !isCalled(spec, h) })...)
	}
	for _, l := range losses {
		for _, h := range l.holdings {
			if t.lostNames[h] && len(t.holders[h]) == 0 && t.in.IsChanged(p.name) {
				names = append(names, h)
			}
		}
	}
	for _, caller := range all {
		isGivenUp := func(h Holding) bool {
			wasCalled := isAttached(caller.old, h.Network) && Mention(caller.old, h, t.in.Files) != ""
			return wasCalled && Mention(caller.next, h, t.in.Files) == ""
		}
		if slices.ContainsFunc(names, isGivenUp) {
			t.follow(caller.stack.name, p.name)
		}
	}
}

// openPorts returns the sockets on which a service listened before its current rollout.
func openPorts(v *state.View, key string) []string {
	if svc := &v.Services.Ref(key).Value; svc.Baseline != nil && svc.Step != state.StepDone {
		return svc.Baseline.Open
	}
	for id, t := range v.TasksOf(key) {
		if r := v.Reports.Ref(id); r != nil && t.Value.Desired == state.DesiredRun && r.Value.Sockets != nil {
			return r.Value.Sockets.Open
		}
	}
	return nil
}
