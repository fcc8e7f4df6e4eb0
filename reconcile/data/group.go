package data

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the services that must run on one node because they share local data, directly or through others.

// User is a service that mounts local data.
type User struct {
	Stack        string
	Declarations *manifest.Stack
	Spec         *manifest.Service
}

// Key returns the key of the service.
func (u User) Key() string { return state.ServiceKey(u.Stack, u.Spec.Name) }

// UsersOf returns the services of a rendered stack, which may be nil.
func UsersOf(stack *manifest.Stack) (all []User) {
	for i := 0; stack != nil && i < len(stack.Services); i++ {
		all = append(all, User{stack.Name, stack, &stack.Services[i]})
	}
	return all
}

// GroupBy lists services under each of their keys.
func GroupBy[K comparable](users []User, keysOf func(*manifest.Service) []K) map[K][]User {
	groups := map[K][]User{}
	for _, user := range users {
		for _, key := range keysOf(user.Spec) {
			groups[key] = append(groups[key], user)
		}
	}
	return groups
}

// use is one mount of a User.
type use struct {
	User
	name string
}

// linkKey groups the mounts that may refer to the same data. Host paths link only the services of one stack, or
// /var/log would join unrelated ones.
func linkKey(stack string, m manifest.Mount) string {
	switch {
	case IsPathKind(m.Kind):
		return stack + "/"
	case m.Kind == manifest.MountBind:
		return stack + ":" + m.Source
	}
	return m.Source
}

// usersOfMount returns the services that mount the same data. Their list is built at most once per decision.
func (l *Locator) usersOfMount(stack string, m manifest.Mount) (users []User) {
	if m.Kind == manifest.MountAnonymous {
		return nil
	}
	if l.uses == nil {
		l.uses = map[string][]use{}
		for name, e := range l.v.Stacks.All() {
			if rel := l.v.AppliedRelease(&e.Value); rel != nil && !e.Value.Removing {
				l.addUses(name, rel)
			}
		}
	}
	name := VolumeName(stack, "", 0, m)
	for _, u := range l.uses[linkKey(stack, m)] {
		if IsWithin(name, u.name) || IsWithin(u.name, name) {
			users = append(users, u.User)
		}
	}
	return users
}

// usersSharing is usersOfMount without the services that mean another machine's volume by the same name.
func (l *Locator) usersSharing(member User, m manifest.Mount) []User {
	key := MountKey(member.Stack, m)
	return slices.DeleteFunc(l.usersOfMount(member.Stack, m), func(user User) bool {
		if m.Kind != manifest.MountVolume || member.Spec.Machine() == user.Spec.Machine() {
			return false
		}
		own := l.copiesFor(member.Stack, member.Spec, key)
		theirs := l.copiesFor(user.Stack, user.Spec, key)
		if len(own) == 0 || len(theirs) == 0 {
			return len(own)+len(theirs) > 0 || !manifest.CanSee(member.Spec.Machine(), user.Spec.Machine(), false)
		}
		return !slices.ContainsFunc(own, func(node string) bool { return slices.Contains(theirs, node) })
	})
}

func (l *Locator) addUses(stack string, rel *state.Release) {
	for _, service := range rel.Names() {
		hashes := []string{rel.Services[service]}
		if svc := l.v.Services.Ref(state.ServiceKey(stack, service)); svc != nil && svc.Value.Target != hashes[0] {
			hashes = append(hashes, svc.Value.Target)
		}
		for _, hash := range hashes {
			spec := l.v.FindSpec(hash)
			if spec == nil {
				continue
			}
			for _, m := range LocalMounts(&rel.Stack, spec) {
				key, user := linkKey(stack, m), User{stack, &rel.Stack, spec}
				l.uses[key] = append(l.uses[key], use{user, VolumeName(stack, "", 0, m)})
			}
		}
	}
}

// LinkedServices returns the other services that must run on the same node as a spec, nearest first.
func (s Service) LinkedServices(spec *manifest.Service) []User {
	group := []User{{s.Stack, s.declarations, spec}}
	seen := map[string]bool{s.Key: true}
	for i := 0; i < len(group); i++ {
		member := group[i]
		for _, m := range LocalMounts(member.Declarations, member.Spec) {
			for _, user := range s.usersSharing(member, m) {
				isPerNode := m.Kind == manifest.MountBind && !s.mayShareHost(user.Spec, member.Spec)
				if !isPerNode && !seen[user.Key()] {
					seen[user.Key()] = true
					group = append(group, user)
				}
			}
		}
	}
	return group[1:]
}

// mayShareHost reports whether a host path can mean the same data to two services.
func (l *Locator) mayShareHost(one, other *manifest.Service) bool {
	if one.IsGlobal() || other.IsGlobal() {
		return false
	}
	if !one.IsConstrained() || !other.IsConstrained() {
		return true
	}
	for node := range l.v.Nodes.All() {
		if l.nodes.MeetsConstraints(one, node) && l.nodes.MeetsConstraints(other, node) {
			return true
		}
	}
	return false
}

// HomeOfLinked returns the node where one of the services already has data, or "".
func (l *Locator) HomeOfLinked(linked []User) string {
	for _, user := range linked {
		if node := l.Service(user.Stack, user.Key(), user.Declarations).FindHome(user.Spec, 1).Node(); node != "" {
			return node
		}
	}
	return ""
}

// CheckGlobalCopy returns a reason if a global task would create another copy of data that a replicated service uses.
// nodes is the number of nodes that the service runs on.
func (s Service) CheckGlobalCopy(spec *manifest.Service, node string, nodes int) state.Reason {
	for _, m := range LocalMounts(s.declarations, spec) {
		if m.Kind == manifest.MountBind {
			continue
		}
		var copies []string
		for _, key := range s.ExistingKeys(s.Stack, spec, m) {
			copies = append(copies, s.copiesFor(s.Stack, spec, key)...)
		}
		if slices.Contains(copies, node) {
			continue
		}
		users := slices.DeleteFunc(s.usersSharing(User{s.Stack, s.declarations, spec}, m), func(u User) bool {
			return u.Spec.IsGlobal() || u.Key() == s.Key
		})
		if len(users) == 0 {
			continue
		}
		home := s.HomeOfLinked(slices.Concat(users, s.LinkedServices(spec)))
		if len(copies) == 0 && (home == node || home == "" && nodes == 1) {
			continue
		}
		return plan.Reasonf(catalog.VolumeApart, "%s is global and would get a separate, empty %s on %s, which %s does not "+
			"see", s.Key, VolumeName(s.Stack, "", 0, m), s.v.NodeName(node), users[0].Key()).
			Advise("add the placement constraint `node.hostname == %s`, or give it a volume of its own",
				s.nodes.Hostname(cmp.Or(home, node)))
	}
	return state.Reason{}
}
