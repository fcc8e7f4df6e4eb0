package change

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Revision compares the applied releases of a source with a rendered revision.
type Revision struct {
	View      *state.View
	Source    string
	Bundle    *manifest.Bundle
	Unchanged map[string]bool // stacks that are known to equal their applied releases

	// These are built on first use.
	rendered     map[string]*manifest.Stack
	unlisted     []string
	predecessors map[string][]data.User // by the key of a new service
	deployed     []data.User
	sight        Sight
	//inplace:ok each is used up once
	arrivals []data.User // the new services that CountUnreplaced has not used up
}

// Rendered returns a stack of the revision, or nil if it is missing or does not render.
func (r *Revision) Rendered(name string) *manifest.Stack {
	if r.rendered == nil {
		r.rendered = make(map[string]*manifest.Stack, len(r.Bundle.Stacks))
		for i := range r.Bundle.Stacks {
			r.rendered[r.Bundle.Stacks[i].Name] = &r.Bundle.Stacks[i]
		}
	}
	return r.rendered[name]
}

// UnlistedStacks returns the sorted names of the source's stacks that the revision does not contain.
func (r *Revision) UnlistedStacks() []string {
	if r.unlisted != nil {
		return r.unlisted
	}
	isFound := make(map[string]bool, len(r.Bundle.Found))
	for _, f := range r.Bundle.Found {
		isFound[f.Name] = true
	}
	r.unlisted = []string{}
	for name, e := range r.View.Stacks.All() {
		if !isFound[name] && e.Value.Source == r.Source && !e.Value.Removing {
			r.unlisted = append(r.unlisted, name)
		}
	}
	return r.unlisted
}

// DeployedServices lists the services of the applied releases of all sources, without stacks that are being removed.
func (r *Revision) DeployedServices() []data.User {
	if r.deployed != nil {
		return r.deployed
	}
	r.deployed = []data.User{}
	for name, e := range r.View.Stacks.All() {
		applied := lookup.Applied(r.View, name)
		if e.Value.Removing {
			continue
		}
		for _, spec := range lookup.Specs(r.View, applied) {
			r.deployed = append(r.deployed, data.User{Stack: name, Declarations: &applied.Stack, Spec: spec})
		}
	}
	return r.deployed
}

// ServicesInGit lists the services of the revision, and the deployed ones of other sources and of stacks that do not
// render.
func (r *Revision) ServicesInGit() (all []data.User) {
	for _, user := range r.DeployedServices() {
		stack := &r.View.Stacks.Ref(user.Stack).Value
		_, isUnlisted := slices.BinarySearch(r.UnlistedStacks(), user.Stack)
		isOfOtherSource := stack.Source != r.Source && !stack.Unlisted
		isBroken := stack.Source == r.Source && !isUnlisted && r.Rendered(user.Stack) == nil
		if isOfOtherSource || isBroken {
			all = append(all, user)
		}
	}
	for i := range r.Bundle.Stacks {
		all = append(all, data.UsersOf(&r.Bundle.Stacks[i])...)
	}
	return all
}

// DropsServices reports whether the revision removes a service from a stack that it keeps.
func (r *Revision) DropsServices() bool {
	return slices.ContainsFunc(r.Bundle.Stacks, func(next manifest.Stack) bool {
		return !r.Unchanged[next.Name] && len(Dropped(lookup.Applied(r.View, next.Name), &next)) > 0
	})
}

// CountUnreplaced is the filter of the prune budget. It counts the services that a stack drops, except for those that
// make way for a new service with exactly the same image: one of that stack, or one of the same name in another stack.
// next is nil if the stack is removed.
func (r *Revision) CountUnreplaced(applied *state.Release, next *manifest.Stack) (count int) {
	if r.arrivals == nil {
		r.arrivals = r.addedServices()
	}
	for _, name := range Dropped(applied, next) {
		old := r.View.FindSpec(applied.Services[name])
		at := slices.IndexFunc(r.arrivals, func(u data.User) bool {
			return old != nil && u.Spec.Main().Image == old.Main().Image && (u.Stack == applied.Stack.Name || u.Spec.Name == name)
		})
		if at < 0 {
			count++
			continue
		}
		r.arrivals = slices.Delete(r.arrivals, at, at+1)
	}
	return count
}

// Predecessors is the filter of the data guards. It returns the applied version of a service. For a new service, it
// returns each removed one of the source that no other new service resembles more. A tie counts for both, so that a
// guard asks instead of guessing.
func (r *Revision) Predecessors(next data.User) []data.User {
	applied := lookup.Applied(r.View, next.Stack)
	hash := applied.Services[next.Spec.Name]
	if hash == "" && applied.Stack.PruneOff { // it may have left Git, and still run
		hash = lookup.Service(r.View, state.ServiceKey(next.Stack, next.Spec.Name)).Target
	}
	if old := r.View.FindSpec(hash); old != nil {
		return []data.User{{Stack: next.Stack, Declarations: &applied.Stack, Spec: old}}
	}
	if r.predecessors == nil {
		r.predecessors = map[string][]data.User{}
		added := data.GroupBy(r.addedServices(), func(spec *manifest.Service) []string { return []string{data.RepositoryOf(spec)} })
		for _, old := range slices.DeleteFunc(r.removedServices(), r.keepsSuccessor) {
			for _, key := range r.likeliestSuccessors(old, added[data.RepositoryOf(old.Spec)]) {
				r.predecessors[key] = append(r.predecessors[key], old)
			}
		}
	}
	all := r.predecessors[state.ServiceKey(next.Stack, next.Spec.Name)]
	sharesOnlyImage := func(old data.User) bool {
		score := link{old, next}.resemblance()
		return score[0]+score[1] == 0
	}
	if related := slices.DeleteFunc(slices.Clone(all), sharesOnlyImage); len(related) > 0 {
		return related
	}
	return all
}

// removedServices lists the applied services of the source that the revision lacks. It may also lack those of a stack
// that does not render, as when a directory is renamed without its entry in gitops.yaml.
func (r *Revision) removedServices() (removed []data.User) {
	for name, e := range r.View.Stacks.All() {
		if e.Value.Source != r.Source || r.Unchanged[name] {
			continue
		}
		applied, next := lookup.Applied(r.View, name), r.Rendered(name)
		awaitsSuccessor := e.Value.Wanted.IsHeld() || AwaitsSuccessor(e.Value.Wanted) || IsKept(&e.Value)
		hasLeftEarlier := next == nil && (e.Value.Unlisted && !awaitsSuccessor || e.Value.Removing)
		if hasLeftEarlier {
			continue
		}
		for _, service := range Dropped(applied, next) {
			if old := r.View.FindSpec(applied.Services[service]); old != nil {
				removed = append(removed, data.User{Stack: name, Declarations: &applied.Stack, Spec: old})
			}
		}
	}
	return removed
}

// addedServices returns the services of the revision that their stacks do not have yet.
func (r *Revision) addedServices() []data.User {
	added := []data.User{}
	for i := range r.Bundle.Stacks {
		added = append(added, data.UsersOf(&r.Bundle.Stacks[i])...)
	}
	return slices.DeleteFunc(added, func(u data.User) bool { return lookup.Applied(r.View, u.Stack).Services[u.Spec.Name] != "" })
}

// likeliestSuccessors returns the keys of those new services with a removed one's image that resemble it most.
func (r *Revision) likeliestSuccessors(old data.User, added []data.User) (keys []string) {
	var best []int
	needsSameName := len(added) > 0 && r.isBroken(old.Stack)
	isDataImage := r.hasImageVolumes(old)
	for _, next := range added {
		l := link{old, next}
		score := l.resemblance()
		if needsSameName && !l.passesName() || !isDataImage && !hasMoreThanImage(l, score) {
			continue
		}
		if slices.Compare(score, best) > 0 {
			best = score
			keys = nil
		}
		if slices.Equal(score, best) {
			keys = append(keys, state.ServiceKey(next.Stack, next.Spec.Name))
		}
	}
	return keys
}

// hasMoreThanImage reports whether two services have more in common than what may be a base image: the name, the path of
// a mount, their clients, or the stack and the command.
func hasMoreThanImage(l link, resemblance []int) bool {
	if resemblance[0]+resemblance[1] > 0 || l.passesEntrance() || l.passesFrontend() {
		return true
	}
	return l.from.Stack == l.to.Stack && data.ProgramOf(l.from.Spec.Main()) == data.ProgramOf(l.to.Spec.Main())
}

// hasImageVolumes reports whether the image of a service declares where its data is, which no base image does.
func (r *Revision) hasImageVolumes(user data.User) bool {
	prefix := data.Key(manifest.MountAnonymous, data.SlotVolumes(user.Stack, user.Spec.Main().Name, 1))
	for node := range r.View.Nodes.All() { // it may be scaled to 0
		for range r.View.Volumes.Below(node + "/" + prefix) {
			return true
		}
	}
	return len(data.ImageVolumes(r.View, state.ServiceKey(user.Stack, user.Spec.Name))) > 0
}

// isBroken reports whether the revision has the files of a stack, but cannot render them.
func (r *Revision) isBroken(name string) bool {
	hasFiles := func(f manifest.FoundStack) bool { return f.Name == name && len(f.Files) > 0 }
	return r.Rendered(name) == nil && slices.ContainsFunc(r.Bundle.Found, hasFiles)
}

// NewNames is the filter of the rename guard. It returns the new stacks that have the directory of an unlisted one, or
// look like it.
func (r *Revision) NewNames(old *state.Stack) (names []string) {
	for _, f := range r.Bundle.Found {
		e := r.View.Stacks.Ref(f.Name)
		isAboutToStart := e != nil && e.Value.Source == r.Source && e.Value.Applied == nil && r.Rendered(f.Name) != nil
		isNew := e == nil || isAboutToStart || slices.Contains(old.Successors, f.Name)
		if isNew && !r.View.AwaitsAdoption(f.Name) && (f.Dir == old.Dir || r.looksLike(old, r.Rendered(f.Name))) {
			names = append(names, f.Name)
		}
	}
	return names
}

// BlockedSuccessors is the filter that delays the removal of a stack. It returns the sorted stacks that cannot be
// deployed and may be old under a new name. A stack that was already broken before old left Git is unrelated. accepted
// is the source's accepted revision.
func (r *Revision) BlockedSuccessors(
	old *state.Stack, accepted manifest.Revision, isDenied func(stack string) bool,
) (names []string) {
	for _, f := range r.Bundle.Found {
		next := r.Rendered(f.Name)
		e, isKnown := r.View.Stacks.Get(f.Name)
		isTaken := isKnown && e.Value.Source != r.Source && !e.Value.Removing
		if isDeployable := next != nil && !isDenied(f.Name) && !isTaken; isDeployable || r.View.AwaitsAdoption(f.Name) {
			continue
		}
		hasNeverRun := e.Value.Applied == nil || isTaken
		var isRelated bool
		switch {
		case f.Dir == old.Dir:
			isNamesake := func(o manifest.FoundStack) bool { return o.Name == f.Name && o.Dir != f.Dir }
			isRelated = hasNeverRun || slices.ContainsFunc(r.Bundle.Found, isNamesake)
		case next != nil, !isKnown, r.wasSuccessor(old, f.Name, accepted):
			isRelated = hasNeverRun && r.looksLike(old, next)
		}
		if isRelated {
			names = append(names, f.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// wasSuccessor reports whether the removal of old was already waiting for the named stack. Formats before 5 do not
// record which stack a removal waits for, so every candidate counts.
func (r *Revision) wasSuccessor(old *state.Stack, name string, accepted manifest.Revision) bool {
	if old.Unlisted {
		return slices.Contains(old.Successors, name)
	}
	isHeldByOlderBuild := accepted == r.Bundle.Revision && old.Wanted.Release != ""
	return isHeldByOlderBuild || AwaitsSuccessor(old.Wanted)
}

// AwaitsSuccessor reports whether the removal of a stack waits for one of its [Revision.BlockedSuccessors].
func AwaitsSuccessor(w state.Wanted) bool {
	return len(w.Reasons) > 0 && w.Reasons[0].ID == catalog.PruneWaiting
}

// looksLike reports whether a new stack has the same services and volumes as an old one. A stack that does not render
// matches any.
func (r *Revision) looksLike(old *state.Stack, next *manifest.Stack) bool {
	if old.Applied == nil || next == nil {
		return old.Applied != nil
	}
	e, _ := r.View.Releases.Get(old.Applied.Release)
	services, volumes := e.Value.Services, e.Value.Stack.Volumes
	isNewService := func(s manifest.Service) bool { return services[s.Name] == "" }
	isNewVolume := func(v manifest.Volume) bool {
		return !slices.ContainsFunc(volumes, func(o manifest.Volume) bool { return o.Key == v.Key })
	}
	hasSameServices := len(services) == len(next.Services) && !slices.ContainsFunc(next.Services, isNewService)
	hasSameVolumes := len(volumes) == len(next.Volumes) && !slices.ContainsFunc(next.Volumes, isNewVolume)
	return hasSameServices && hasSameVolumes
}
