package change

import (
	"maps"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// link pairs a service before a change with one that may succeed it. Only passesData needs their declarations.
type link struct{ from, to data.User }

func linkSpecs(from, to *manifest.Service) link {
	return link{data.User{Spec: from}, data.User{Spec: to}}
}

func (l link) passesName() bool { return l.from.Spec.Name == l.to.Spec.Name }

func (l link) mayShareMachine() bool { return MayShareMachine(l.from.Spec, l.to.Spec) }

// passesFrontend reports whether both are behind the same Kubernetes Service.
func (l link) passesFrontend() bool {
	return slices.ContainsFunc(l.to.Spec.Frontends, func(f manifest.Frontend) bool {
		return l.from.Spec.Frontend(f.Name) != nil
	})
}

// passesAddress reports whether both ask for the same fixed address.
func (l link) passesAddress(v *state.View) bool {
	return slices.ContainsFunc(l.from.Spec.Networks, func(at manifest.Attachment) bool {
		return asksForAddress(l.to.Spec, at.Network, at.IPv4) && competeForAddresses(v, l.from.Spec, l.to.Spec, at.Network)
	})
}

// holdsAddressOf reports whether a task has an address that a service asks for, even if the task got it by chance.
func holdsAddressOf(v *state.View, t *state.Task, next *manifest.Service) bool {
	return slices.ContainsFunc(next.Networks, func(at manifest.Attachment) bool {
		return asksForAddress(next, at.Network, t.Addrs[at.Network]) &&
			competeForAddresses(v, v.ServiceSpec(t.Spec), next, at.Network)
	})
}

func asksForAddress(spec *manifest.Service, network, addr string) bool {
	isSame := func(at manifest.Attachment) bool { return at.Network == network && at.IPv4 == addr }
	return addr != "" && slices.ContainsFunc(spec.Networks, isSame)
}

// passesPort reports whether both publish the same host port, and not on different machines.
func (l link) passesPort() bool {
	if !l.mayShareMachine() {
		return false
	}
	held := make(map[string]bool, len(l.from.Spec.Ports))
	for _, p := range l.from.Spec.Ports {
		held[schedule.PortKey(p)] = p.Published != 0
	}
	return slices.ContainsFunc(l.to.Spec.Ports, func(p manifest.Port) bool { return held[schedule.PortKey(p)] })
}

// passesRoute reports whether both have the same public route.
func (l link) passesRoute() bool {
	return slices.ContainsFunc(l.to.Spec.Routes, func(r manifest.Route) bool {
		isSame := func(old manifest.Route) bool { return old.Match("") == r.Match("") }
		return !r.Internal && slices.ContainsFunc(l.from.Spec.Routes, isSame)
	})
}

// passesEntrance reports whether clients from outside the cluster reach both in the same way.
func (l link) passesEntrance() bool { return l.passesPort() || l.passesRoute() }

// passesData reports whether both would write to the same data if they ran on one node.
func (l link) passesData() bool {
	return WouldShareData(mountsOf(l.to), mountsOf(l.from), true)
}

func mountsOf(u data.User) []data.Mount { return data.Mounts(u.Declarations, u.Spec, nil) }

// canOverlap reports whether the successor may take a published port while the old tasks still run. No task binds one:
// its node forwards it to the service that package endpoints chooses.
func (l link) canOverlap() bool {
	allowsOverlap := func(s *manifest.Service) bool { return !s.Job() && !s.Single() && s.NetworkMode == "" }
	return startsFirst(l.to.Spec) && allowsOverlap(l.to.Spec) && allowsOverlap(l.from.Spec) && !l.isExclusive()
}

func startsFirst(s *manifest.Service) bool { return s.Update.StartFirst || s.BlueGreen != nil }

// isExclusive reports whether a new service cannot run beside an old one, apart from their data, ports and addresses:
// both need something that only one task can have, or it is the same service and must never run twice.
func (l link) isExclusive() bool {
	from, to := l.from.Spec, l.to.Spec
	hasSameMAC := slices.ContainsFunc(from.Networks, func(at manifest.Attachment) bool {
		return at.MAC != "" && slices.ContainsFunc(to.Networks, func(o manifest.Attachment) bool { return o.MAC == at.MAC })
	})
	hasSameDevice := slices.ContainsFunc(from.Main().Devices, func(d manifest.Device) bool {
		return slices.ContainsFunc(to.Main().Devices, func(o manifest.Device) bool { return o.Source == d.Source })
	})
	mayBindSamePort := from.NetworkMode == "host" && to.NetworkMode == "host"
	isSameService := l.passesName() && l.keepsRepository()
	isSingle := isSameService && (from.Single() || to.Single())
	conflictsOnMachine := hasSameDevice || mayBindSamePort || isSameService && !startsFirst(to)
	return hasSameMAC || isSingle || conflictsOnMachine && l.mayShareMachine()
}

// needsStop reports whether the old tasks must stop before the new ones start. Jobs are exempt, because they may exist
// to work on the data of a running service.
func (l link) needsStop(v *state.View) bool {
	return !l.from.Spec.Job() && !l.to.Spec.Job() && (l.passesResource(v) || l.isExclusive())
}

// passesResource reports whether both need data, a port or an address that only one can have.
func (l link) passesResource(v *state.View) bool {
	hasMounts := len(l.from.Spec.Main().Mounts) > 0 || len(l.from.Spec.Containers) > 1
	passesData := hasMounts && !l.to.Spec.ShareData &&
		WouldShareData(mountsOf(l.to), mountsOf(l.from), l.mayShareMachine())
	passesPort := len(l.from.Spec.Ports) > 0 && l.passesPort() && !l.canOverlap()
	return passesData || passesPort || l.passesAddress(v)
}

// isCopy reports whether both are the same program with the same settings, on a common network.
func (l link) isCopy(sight Sight) bool {
	hasSameImage := l.from.Spec.Main().Image == l.to.Spec.Main().Image
	return hasSameImage && !changesSettings(l.from.Spec, l.to.Spec) && sight.CanCall(l.from.Spec, l.to.Spec)
}

// SharesNetwork reports whether two services are on a network of the same name. For services of different stacks, which
// may be listed for different nodes, use [Sight.CanCall].
func SharesNetwork(a, b *manifest.Service) bool {
	return slices.ContainsFunc(a.Networks, func(at manifest.Attachment) bool { return isAttached(b, at.Network) })
}

// MayAwaitJob is the filter for the services that a job does not wait for. They may need its result to get ready: they
// run the same program, or write to the same data.
func MayAwaitJob(server, job data.User) bool {
	l := link{server, job}
	return l.keepsRepository() && len(mountsOf(server)) == 0 || l.passesData()
}

// keepsRepository reports whether both run the same image, whatever its tag or digest.
func (l link) keepsRepository() bool {
	return data.RepositoryOf(l.from.Spec) == data.RepositoryOf(l.to.Spec)
}

// resemblance scores the evidence that one service continues the other, the strongest first: the name, the paths of
// mounts, their sources, the stack, and the machine.
func (l link) resemblance() []int {
	var sameName, sameTargets, sameSources, sameStack, sameMachine int
	if l.passesName() {
		sameName = 1
	}
	for _, m := range l.to.Spec.Main().Mounts {
		if was := data.MountAt(l.from.Spec.Main(), m.Target); was != nil {
			sameTargets++
			if was.Source == m.Source {
				sameSources++
			}
		}
	}
	if l.from.Stack == l.to.Stack {
		sameStack = 1
	}
	if l.mayShareMachine() {
		sameMachine = 1
	}
	return []int{sameName, sameTargets, sameSources, sameStack, sameMachine}
}

// changesSettings reports whether the variables, command or mounted files of a service change.
func changesSettings(old, next *manifest.Service) bool {
	return !slices.EqualFunc(old.Containers, next.Containers, func(a, b manifest.Container) bool {
		hasSameContent := func(m, o manifest.Mount) bool { return m.Digest == o.Digest }
		hasSameCommand := reflect.DeepEqual(a.Command, b.Command) && reflect.DeepEqual(a.Entrypoint, b.Entrypoint)
		hasSameVariables := maps.Equal(a.Env, b.Env)
		return hasSameCommand && hasSameVariables && slices.EqualFunc(a.Mounts, b.Mounts, hasSameContent)
	})
}
