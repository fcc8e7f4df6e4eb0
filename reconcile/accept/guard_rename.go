package accept

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// checkRenames holds each removed stack that appears to be renamed and would leave its data behind, with its new names.
func (a *acceptance) checkRenames() []hold {
	if len(a.gone) == 0 {
		return nil
	}
	volumes := map[string][]state.Volume{} // by stack
	for _, e := range a.v.Volumes.All() {
		volumes[e.Value.Stack] = append(volumes[e.Value.Stack], e.Value)
	}
	var holds []hold
	for _, name := range a.gone {
		if h := a.checkRename(&a.v.Stacks.Ref(name).Value, volumes[name]); len(h.stacks) > 0 {
			holds = append(holds, h)
		}
	}
	a.renames = holds
	return holds
}

// checkLeftValues holds each removed stack whose new name lacks a value that is stored for it, with that name.
func (a *acceptance) checkLeftValues() (holds []hold) {
	for _, name := range a.gone {
		old := &a.v.Stacks.Ref(name).Value
		if old.Applied == nil {
			continue
		}
		var found []hold
		for _, newName := range a.revision.NewNames(old) {
			next := a.revision.Rendered(newName)
			if next == nil || a.wasAccepted(next) {
				continue
			}
			left, command := a.leftValues(name, next)
			if left == "" { // the others only look like it
				found = nil
				break
			}
			why := plan.Reasonf(catalog.StackRenamed, "stack %s appears to be renamed to %s, which lacks %s", name, newName, left).
				Advise("run %s, or keep the old name with `name: %s`", command, name)
			found = append(found, hold{why: why, stacks: []string{name, newName}, isAboutInputs: true})
		}
		holds = append(holds, found...)
	}
	return holds
}

// leftValues names the variables or the secret that only the old name of a stack has, and the command that stores them.
func (a *acceptance) leftValues(old string, next *manifest.Stack) (left, command string) {
	has := storedVariables(a.v, a.in.Source, next.Name)
	names := slices.DeleteFunc(storedVariables(a.v, a.in.Source, old), func(name string) bool { return slices.Contains(has, name) })
	if len(names) > 0 {
		return "the stored " + state.ListSome(names), "`gitopsctl var import .` in the checkout or " +
			"`gitopsctl var set --stack " + next.Name + " NAME`"
	}
	for _, s := range next.Secrets {
		if s.External && !a.v.Secrets.Has(s.Name) && a.v.Secrets.Has(old+"/"+s.Key) {
			return "the secret " + s.Key, "`gitopsctl secret set " + manifest.ShellWord(s.Name) + " < FILE`"
		}
	}
	return "", ""
}

// storedVariables returns the names of the variables that are stored for a stack, in any of its env files.
func storedVariables(v *state.View, source, stack string) (names []string) {
	for _, e := range state.VariableListings.All(v) {
		if set := e.Value; set.Source == source && set.Stack == stack && !set.Preview && set.From == "" {
			for _, variable := range set.Variables {
				if !variable.Plain || variable.Value != "" {
					names = append(names, variable.Name)
				}
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// checkRename returns a hold whose first stack is the removed one. It has no stacks if no data is lost.
func (a *acceptance) checkRename(old *state.Stack, volumes []state.Volume) (h hold) {
	if len(volumes) == 0 {
		return h
	}
	fate := "stays under the old name"
	if a.prunesVolumes(*old) {
		fate = "would be deleted with the old stack"
	}
	newNames := a.revision.NewNames(old)
	keepsData := func(name string) bool {
		isLost := func(vol state.Volume) bool { return a.isLostByRename(vol, old, name) }
		return a.revision.Rendered(name) != nil && !slices.ContainsFunc(volumes, isLost)
	}
	if slices.ContainsFunc(newNames, keepsData) { // the others only look like it
		return h
	}
	for _, newName := range newNames {
		at := slices.IndexFunc(volumes, func(vol state.Volume) bool { return a.isLostByRename(vol, old, newName) })
		if next := a.revision.Rendered(newName); at < 0 || next != nil && a.wasAccepted(next) {
			continue
		}
		if len(h.stacks) == 0 {
			h.stacks = []string{old.Name}
			h.why = plan.Reasonf(catalog.StackRenamed, "stack %s appears to be renamed to %s; its data (including %s) %s, "+
				"and %s would start empty", old.Name, newName, volumes[at].Name, fate, newName).
				Advise("to keep the data, keep the old name with `name: %s`", old.Name)
		}
		h.stacks = append(h.stacks, newName)
	}
	return h
}

// isHeldAsRename reports whether checkRenames has found that a stack is the new name of another.
func (a *acceptance) isHeldAsRename(oldName, newName string) bool {
	return slices.ContainsFunc(a.renames, func(h hold) bool {
		return h.stacks[0] == oldName && slices.Contains(h.stacks, newName)
	})
}

// isLostByRename reports whether a stack under its new name would lack the data of one of its volumes.
func (a *acceptance) isLostByRename(vol state.Volume, old *state.Stack, name string) bool {
	next := a.revision.Rendered(name)
	follows := vol.Kind == manifest.MountVolume && next != nil &&
		slices.ContainsFunc(next.Volumes, func(v manifest.Volume) bool { return v.Name == vol.Name })
	if follows || vol.Kind == manifest.MountBind || vol.Unwritten {
		return false
	}
	if a.prunesVolumes(*old) {
		return true
	}
	if svc, _ := a.v.Services.Get(state.ServiceKey(vol.Stack, vol.Service)); isScratchOfJob(vol, a.v.ServiceSpec(svc.Value.Target)) {
		return false
	}
	renamed := vol
	if rest, isDerived := strings.CutPrefix(vol.Name, vol.Stack); isDerived {
		renamed.Stack = name
		renamed.Name = name + rest
		other := a.v.Volumes.Ref(state.VolumeKey(vol.Node, vol.Kind, renamed.Name))
		if other != nil && other.Value.Removing == nil && !other.Value.Unwritten { // a rename is reverted
			return false
		}
	}
	if old.Removing || next == nil { // its use is unknown
		return true
	}
	return len(data.StackServicesUsing(a.v, old, vol)) > 0 || stackUses(next, renamed)
}
