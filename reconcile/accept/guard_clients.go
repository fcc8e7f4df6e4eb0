package accept

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file guards the ways in which clients reach a deployed service.

type hostPort struct {
	number   uint16
	protocol string
}

// publisher is a service with one of its fixed host ports.
type publisher struct {
	data.User
	port manifest.Port
}

func (p publisher) overlaps(other publisher) bool {
	const all = "0.0.0.0"
	own, others := cmp.Or(p.port.HostIP, all), cmp.Or(other.port.HostIP, all)
	return (own == all || others == all || own == others) && change.MayShareMachine(p.Spec, other.Spec)
}

func indexPublishers(users []data.User) map[hostPort][]publisher {
	index := map[hostPort][]publisher{}
	for _, user := range users {
		for _, p := range user.Spec.Ports {
			if key := (hostPort{p.Published, p.Proto()}); p.Published != 0 && !user.Spec.Job() && hasTasks(user.Spec) {
				index[key] = append(index[key], publisher{user, p})
			}
		}
	}
	return index
}

// checkTakenPorts holds each stack that begins to publish a port which another stack has, and keeps in Git.
func (a *acceptance) checkTakenPorts() []hold {
	const format = "two stacks would publish the same port: %s"
	var deployed, kept map[hostPort][]publisher
	return a.holdEach(catalog.PortTakeover, format, func(next *manifest.Stack, found *findings) {
		for _, user := range data.UsersOf(next) {
			own := indexPublishers([]data.User{user})
			if len(own) > 0 && deployed == nil {
				deployed = indexPublishers(a.revision.DeployedServices())
				kept = indexPublishers(a.revision.ServicesInGit())
			}
			for _, p := range user.Spec.Ports {
				key := hostPort{p.Published, p.Proto()}
				if own[key] == nil {
					continue
				}
				if holder := a.findPortHolder(publisher{user, p}, deployed[key], kept[key]); holder != "" {
					found.add(fmt.Sprintf("%s takes %d/%s from %s", user.Key(), key.number, key.protocol, holder), "")
				}
			}
		}
	})
}

// findPortHolder returns the service of another stack that would lose clients to a new publisher, or "".
func (a *acceptance) findPortHolder(next publisher, deployed, kept []publisher) string {
	isNotNew := slices.ContainsFunc(deployed, func(old publisher) bool { return old.Stack == next.Stack && old.overlaps(next) })
	if isNotNew {
		return ""
	}
	for _, old := range deployed {
		staysInGit := slices.ContainsFunc(kept, func(p publisher) bool { return p.Stack == old.Stack && p.overlaps(next) })
		isOnOtherNodes := old.port.Mode == manifest.PortModeHost && !a.canShareNode(next.Spec, old.Spec)
		if old.overlaps(next) && staysInGit && !isOnOtherNodes {
			return old.Key()
		}
	}
	return ""
}

func networksOf(spec *manifest.Service) (names []string) {
	for _, at := range spec.Networks {
		names = append(names, at.Network)
	}
	return names
}

// seenBy returns those members of a network that a service sees on it.
func (a *acceptance) seenBy(viewer data.User, network string, members []data.User) []data.User {
	return slices.DeleteFunc(slices.Clone(members), func(member data.User) bool {
		return !a.revision.Sight().CanSeeOn(viewer.Spec, member.Spec, network)
	})
}

func hasOtherStack(members []data.User, stack string) bool {
	return slices.ContainsFunc(members, func(user data.User) bool { return user.Stack != stack })
}

// checkDesertedNetworks holds each stack whose service leaves a shared network for an external one that nobody else
// uses, as after a typo in its name.
func (a *acceptance) checkDesertedNetworks() []hold {
	const format = "the revision would move a service from a shared network to an external one that nobody else uses: %s"
	var before, after map[string][]data.User // by network
	return a.holdEach(catalog.NetworkDeserted, format, func(next *manifest.Stack, found *findings) {
		for _, user := range data.UsersOf(next) {
			for _, old := range a.revision.Predecessors(user) {
				left := networksNotIn(old.Spec, user.Spec)
				joined := networksNotIn(user.Spec, old.Spec)
				if len(left) == 0 || len(joined) == 0 {
					continue
				}
				if before == nil {
					before = data.GroupBy(a.revision.DeployedServices(), networksOf)
					after = data.GroupBy(a.revision.ServicesInGit(), networksOf)
				}
				to := slices.IndexFunc(joined, func(network string) bool {
					isUnused := len(a.seenBy(user, network, before[network])) == 0
					return isExternal(next, network) && isUnused && !hasOtherStack(a.seenBy(user, network, after[network]), next.Name)
				})
				if to < 0 {
					continue
				}
				from := slices.IndexFunc(left, func(network string) bool {
					leavesOthersBehind := isExternal(old.Declarations, network) && len(a.seenBy(old, network, after[network])) > 0
					return hasOtherStack(a.seenBy(old, network, before[network]), old.Stack) || leavesOthersBehind
				})
				if from >= 0 {
					found.add(fmt.Sprintf("%s leaves %s for %s", user.Key(), left[from], joined[to]), old.Stack)
				}
			}
		}
	})
}

// networksNotIn returns the networks of a service that the other one lacks.
func networksNotIn(spec, other *manifest.Service) []string {
	return slices.DeleteFunc(networksOf(spec), func(name string) bool { return slices.Contains(networksOf(other), name) })
}

func isExternal(stack *manifest.Stack, network string) bool {
	return slices.ContainsFunc(stack.Networks, func(n manifest.Network) bool { return n.Name == network && n.External })
}

// checkLostBackends returns a reason if a stack still declares a route that it serves, but no longer has its backend.
func (a *acceptance) checkLostBackends(old *state.Stack, next *manifest.Stack) *state.Reason {
	for _, p := range a.problems[next.Name] {
		if old.Applied == nil || !strings.HasPrefix(p.Subject, manifest.SubjectRoute) {
			continue
		}
		applied, _ := a.v.Rendered(old.Applied.Release)
		servesRoute := func(user data.User) bool {
			return slices.ContainsFunc(user.Spec.Routes, func(r manifest.Route) bool {
				return manifest.RouteSubject(r.Host, r.Path) == p.Subject
			})
		}
		isServed := slices.ContainsFunc(data.UsersOf(&applied), servesRoute)
		if isServed && !slices.ContainsFunc(a.revision.ServicesInGit(), servesRoute) {
			why := plan.Reasonf(catalog.RouteBackendLost, "%s:%d: %s would close: %s",
				p.File, p.Line, strings.TrimPrefix(p.Subject, manifest.SubjectRoute), truncateProblem(p).Message)
			return new(why.Advise("correct the Service, or remove the rule"))
		}
	}
	return nil
}
