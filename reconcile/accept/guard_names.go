package accept

import (
	"fmt"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// nameIndex has the services with each name on a network.
type nameIndex map[change.Holding][]data.User

func indexNames(users []data.User) nameIndex {
	return data.GroupBy(users, func(spec *manifest.Service) []change.Holding {
		if spec.IsPod() || !hasTasks(spec) { // the clients of pods use Services
			return nil
		}
		return change.Holdings(spec)
	})
}

func (index nameIndex) has(name change.Holding, stack string) bool {
	return slices.ContainsFunc(index[name], func(user data.User) bool { return user.Stack == stack })
}

// checkTakenNames holds each stack that begins to use a name which another stack has in Git on the same network, if a
// third one calls it. The name would lead to both, as after a copy of a database's directory.
func (a *acceptance) checkTakenNames() []hold {
	const format = "the revision would take a share of the clients of another stack: %s"
	var deployed, kept nameIndex
	return a.holdEach(catalog.NameTakeover, format, func(next *manifest.Stack, found *findings) {
		for _, user := range data.UsersOf(next) {
			for _, name := range a.newNames(user) {
				if deployed == nil {
					deployed = indexNames(a.revision.DeployedServices())
					kept = indexNames(a.revision.ServicesInGit())
				}
				if !kept.has(name, next.Name) || !hasOtherStack(kept[name], next.Name) {
					continue
				}
				if caller := a.findOutsideCaller(user, name, deployed, kept); caller != "" {
					found.add(fmt.Sprintf("%s would also get the name %s on network %s, which %s",
						state.ServiceKey(next.Name, user.Spec.Name), name.Value, name.Network, caller), "")
				}
			}
		}
	})
}

// newNames returns the holdings on networks that the applied version of a service lacks. On another machine, all are new.
func (a *acceptance) newNames(user data.User) []change.Holding {
	var had []change.Holding
	if svc := a.v.Services.Ref(state.ServiceKey(user.Stack, user.Spec.Name)); svc != nil {
		if spec := a.v.FindSpec(svc.Value.Target); spec != nil && hasTasks(spec) && change.MayShareMachine(spec, user.Spec) {
			had = change.Holdings(spec)
		}
	}
	return slices.DeleteFunc(change.Holdings(user.Spec), func(h change.Holding) bool {
		return h.Kind != change.KindName || slices.Contains(had, h)
	})
}

// findOutsideCaller describes a deployed service that would get both answers for a name that next gets, or returns "".
// A stack that has the name itself gets only its own.
func (a *acceptance) findOutsideCaller(next data.User, name change.Holding, deployed, kept nameIndex) string {
	for _, caller := range a.revision.ServicesInGit() {
		hasOwn := slices.ContainsFunc(caller.Spec.Networks, func(at manifest.Attachment) bool {
			return kept.has(change.Holding{Kind: name.Kind, Network: at.Network, Value: name.Value}, caller.Stack)
		})
		isAttached := slices.ContainsFunc(caller.Spec.Networks, func(at manifest.Attachment) bool { return at.Network == name.Network })
		if hasOwn || !isAttached || !a.v.Services.Has(caller.Key()) {
			continue
		}
		before, after := a.seenBy(caller, name.Network, deployed[name]), a.seenBy(caller, name.Network, kept[name])
		other := slices.IndexFunc(after, func(holder data.User) bool { return holder.Stack != next.Stack })
		isKnown := len(before) > 1 || slices.ContainsFunc(before, func(holder data.User) bool { return holder.Stack == next.Stack })
		if other < 0 || isKnown || !a.revision.Sight().CanSeeOn(caller.Spec, next.Spec, name.Network) {
			continue
		}
		// A name with its stack, such as db.shop, stays unambiguous.
		switch where := change.Call(caller.Spec, name, name.Network, a.in.MountedFiles); {
		case where == "":
		case a.v.Stacks.Ref(caller.Stack).Value.Source != a.in.Source:
			return "a service of another source calls"
		default:
			return fmt.Sprintf("%s mentions in its %s to reach stack %s", caller.Key(), where, after[other].Stack)
		}
	}
	return ""
}
