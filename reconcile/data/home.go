package data

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the node that holds a slot's local data. All mounts count. If they disagree, or if it is unknown
// which copy of a volume is the real one, the slot gets no task.

// SlotKeys returns the home keys of all data that a slot would find on some node.
func (s Service) SlotKeys(spec *manifest.Service, slot int) (keys []string) {
	for i := range spec.Containers { // includes the volumes of the images
		key := Key(manifest.MountAnonymous, SlotVolumes(s.Stack, spec.Containers[i].Name, slot))
		if len(s.volumes().nodes[key]) > 0 {
			keys = append(keys, key)
		}
	}
	for _, m := range LocalMounts(s.declarations, spec) {
		if m.Kind != manifest.MountAnonymous {
			keys = append(keys, s.ExistingKeys(s.Stack, spec, m)...)
		} else if m.Slot > 0 {
			key := HomeKey(state.Volume{Kind: m.Kind, Name: VolumeName(s.Stack, "", slot, m)})
			if len(s.volumes().nodes[key]) > 0 {
				keys = append(keys, key)
			}
		}
	}
	return append(keys, s.workCopyKeys(spec, slot)...)
}

// Home is where a slot's data is.
type Home struct {
	Volume  *state.Volume   // ties the slot to its node; nil if the slot has no data yet
	Blocker state.Reason    // why the slot cannot get a task
	All     []*state.Volume // every volume that binds the slot, if Volume does
}

// Node returns the node that holds the slot's data, or "".
func (h Home) Node() string {
	if h.Volume == nil {
		return ""
	}
	return h.Volume.Node
}

// FindHome locates all data of a slot. Volumes that this plan records count.
func (s Service) FindHome(spec *manifest.Service, slot int) (home Home) {
	if spec.IsGlobal() {
		return home // its slots are bound to nodes anyway
	}
	keys := s.SlotKeys(spec, slot)
	if len(keys) == 0 {
		return home
	}
	current := ""
	if t := CurrentTask(s.v, state.SlotKey(s.Key, slot)); t != nil {
		current = t.Node
	} else if e, isKnown := state.Residences.Get(s.v, s.Key); isKnown && slot == 1 {
		current = e.Value.Node
	}
	var found []*state.Volume
	var followed *state.Volume
	for _, key := range keys {
		var node string
		isBinding := true
		if IsHostPath(key) {
			node, isBinding = s.locateHostPath(spec, key, slot, current)
		} else {
			node = s.locateVolume(spec, key, slot)
		}
		switch {
		case node == "" && !isBinding:
		case node == "":
			home.Blocker = cmp.Or(home.Blocker, ExplainSplit(s.v, key, s.copiesFor(s.Stack, spec, key)))
		case isBinding:
			found = append(found, s.plannedCopy(node, key))
		default:
			followed = cmp.Or(followed, s.plannedCopy(node, key))
		}
	}
	if len(found) == 0 {
		home.Volume = followed
		return home
	}
	home.All = found
	home.Volume = found[max(0, slices.IndexFunc(found, func(vol *state.Volume) bool { return vol.Node == current }))]
	if at := slices.IndexFunc(found, func(vol *state.Volume) bool { return vol.Node != home.Volume.Node }); at >= 0 {
		home.Blocker = cmp.Or(home.Blocker, explainApart(s.v, s.Key, home.Volume, found[at]))
	}
	return home
}

// locateVolume returns the node whose copy a slot uses, or "" if only an operator can say.
func (s Service) locateVolume(spec *manifest.Service, key string, slot int) string {
	nodes := AcceptedCopies(s.v, key, s.copiesFor(s.Stack, spec, key))
	if len(nodes) == 1 {
		return nodes[0]
	}
	if last := cmp.Or(s.lastCopy(key, slot), s.lastCopy(key, 1)); slices.Contains(nodes, last) {
		return last
	}
	return ""
}

// locateHostPath is locateVolume for a writable host path. The same path on another machine is other data, so only
// the copies of the slot and of its own stack count. If there are none, package machine has the nodes look for files.
// current is the node of the slot's task.
func (s Service) locateHostPath(
	spec *manifest.Service, key string, slot int, current string,
) (node string, isBinding bool) {
	nodes := s.copiesOf(key)
	if last := s.lastCopy(key, slot); slices.Contains(nodes, last) && !s.leavesBehind(spec, last, key) {
		return last, true
	}
	own := slices.DeleteFunc(slices.Clone(nodes), func(id string) bool { return !s.isCopyOfStack(spec, id, key) })
	if len(own) == 1 && (len(nodes) == 1 || !slices.Contains(nodes, current)) {
		return own[0], true
	}
	near := cmp.Or(s.lastCopy(key, 1), current)
	if slices.Contains(nodes, near) && s.nodes.MeetsConstraints(spec, near) {
		return near, false
	}
	allowed := slices.DeleteFunc(own, func(id string) bool { return !s.nodes.MeetsConstraints(spec, id) })
	// An earlier release stopped the slot without recording its node.
	svc := s.v.Services.Ref(s.Key)
	return "", len(allowed) > 1 && current == "" && svc != nil && svc.Value.Hold != ""
}

// leavesBehind reports whether a service has to leave a node, and does not take a host path along.
func (s Service) leavesBehind(spec *manifest.Service, node, key string) bool {
	return s.nodes.Excludes(spec, node) && StaysBehind(s.v, s.Stack, *s.plannedCopy(node, key))
}

// isCopyOfStack reports whether a node's copy of a host path is the stack's data for a service. It is not if the
// service cannot run there, and the copy is that of another service which can.
func (s Service) isCopyOfStack(spec *manifest.Service, node, key string) bool {
	vol := s.plannedCopy(node, key)
	if vol.Stack != s.Stack || s.nodes.MeetsConstraints(spec, node) {
		return vol.Stack == s.Stack
	}
	if s.leavesBehind(spec, node, key) {
		return false
	}
	users := s.usersOfMount(s.Stack, manifest.Mount{Kind: vol.Kind, Source: vol.Name})
	return !slices.ContainsFunc(users, func(u User) bool { return u.Key() != s.Key && s.nodes.MeetsConstraints(u.Spec, node) })
}

// lastCopy returns the node whose copy of the data a slot uses or last used, or "" if that is unknown.
func (s Service) lastCopy(key string, slot int) string {
	if vol := s.MountedCopy(key, slot); vol != nil {
		return vol.Node
	}
	pin, _ := state.SlotPins.Get(s.v, PinName(s.Key, slot, key))
	node, _, _ := strings.Cut(pin.Value, "/")
	return node
}

// MountedCopy returns the copy of the data that the slot's current task mounts, or nil.
func (s Service) MountedCopy(key string, slot int) *state.Volume {
	t := CurrentTask(s.v, state.SlotKey(s.Key, slot))
	if t == nil {
		return nil
	}
	vol := CopyOn(s.v, t.Node, key)
	spec := s.v.FindSpec(t.Spec)
	if vol == nil || spec == nil || !UsesVolume(s.Stack, spec, *vol) {
		return nil
	}
	// A finished run stays on its node when the volume moves, so a newer record there may be another copy.
	if spec.Job() && !IsHostPath(key) && s.v.Volumes.Ref(CopyKey(*vol)).At.After(t.Made) {
		return nil
	}
	return vol
}

// CurrentTask returns the task of a slot that is most likely to have written its data, or nil.
func CurrentTask(v *state.View, slot string) (best *state.Task) {
	rank := func(t *state.Task) int {
		return slices.Index([]state.Desired{state.DesiredStop, state.DesiredReady, state.DesiredRun}, t.Desired)
	}
	for _, e := range v.TasksIn(slot) {
		if t := &e.Value; best == nil || cmp.Or(cmp.Compare(rank(t), rank(best)), cmp.Compare(t.Gen, best.Gen)) > 0 {
			best = t
		}
	}
	return best
}

// explainApart names two volumes of a slot that are on different nodes, and the command that brings them together.
func explainApart(v *state.View, service string, stays, moves *state.Volume) state.Reason {
	if moves.Kind == manifest.MountBind {
		stays, moves = moves, stays
	}
	key, ref := CopyKey(*moves), moves.Name
	if RoleOf(v, *moves) != "" { // the name is ambiguous
		ref = key
	}
	fix := "run `gitopsctl volume move " + manifest.ShellWord(ref) + " " + v.NodeName(stays.Node) + "`"
	if moves.Kind == manifest.MountBind {
		fix = "copy " + moves.Name + " to " + v.NodeName(stays.Node) + ", then run `gitopsctl volume forget " +
			manifest.ShellWord(key) + " --force`"
	}
	return plan.Reasonf(catalog.VolumeApart, "%s needs %s on %s and %s on %s, but a task runs on one node",
		service, stays.Name, v.NodeName(stays.Node), moves.Name, v.NodeName(moves.Node)).Advise("%s", fix)
}
