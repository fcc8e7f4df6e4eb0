package endpoints

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/release/change"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/service/imagecheck"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Publication is a group of host ports that a node opens for a service.
type Publication struct {
	Service string
	Ports   []manifest.Port // with Published filled in
	// Mesh reports whether the ports are open on every node.
	Mesh bool
	// Backends are the tasks on this node that answer. Mesh ports use other nodes if those have better ones.
	// Local tasks come first because they see the client's address.
	Backends []netip.Addr
	// Local are the service's tasks on this node, ready or not.
	Local []netip.Addr
	// LocalPorts are Ports with each target that a task on this node has for them.
	LocalPorts []manifest.Port
	// Displaced maps each other service that wants one of the ports to that port, unless one of the two gives it up.
	Displaced map[string]manifest.Port

	standing standing
	priority int
	isGiving bool // Git has removed the service, or one of its ports
}

// standing orders the services that claim the same port, as during a rename.
type standing int

const (
	newcomer    standing = iota // none of its tasks listens behind the port yet
	predecessor                 // it serves, but Git has removed it or its port
	owner
)

// Priorities of publications with the same standing.
const (
	remoteIdle = iota
	localIdle
	remoteServing
	localServing
)

// Ports returns the ports of a spec, with the host ports that were allocated for the service.
func Ports(svc *state.Service, spec *manifest.Service) []manifest.Port {
	out := slices.Clone(spec.Ports)
	for i, p := range out {
		if p.Published == 0 {
			out[i].Published = svc.Ports[converge.PortName(p)]
		}
	}
	return out
}

// Publish returns the ports that a node opens. Each port is in at most one publication.
func Publish(v *state.View, services []Service, node string) []Publication {
	claims := claimPorts(v, services)
	self, _ := v.Nodes.Get(node)
	var out []Publication
	for _, s := range services {
		isHere := func(t Task) bool { return t.Node == node }
		isForeign := self.Value.OutsidePool && !slices.ContainsFunc(s.Tasks, isHere) && nodes.NewCache(v).Excludes(s.Manifest, node)
		if !s.isPublishing() || isForeign {
			continue
		}
		runsHere := slices.ContainsFunc(s.Tasks, func(t Task) bool { return isHere(t) && isBackend(t) })
		if !runsHere && v.IsSecondaryFor(node, s.Manifest) {
			continue
		}
		var mesh, nodeLocal []manifest.Port
		for _, p := range append(Ports(s.Service, s.Manifest), s.former.Ports...) {
			if s.wantsMesh(p) && claims.allowsMesh(p) {
				mesh = append(mesh, p)
			} else {
				nodeLocal = append(nodeLocal, p)
			}
		}
		tasks := Filter(s.Tasks, func(t Task) bool { return isBackend(t) && (isHere(t) || !t.hasSeparateSubnet(v)) })
		for i := range tasks {
			tasks[i].failsCheck = tasks[i].failsCheck || s.servesUnchecked(v, tasks[i])
		}
		here := Filter(tasks, isHere)
		for _, g := range s.groupPorts(here, nodeLocal) {
			if len(here) > 0 {
				out = append(out, s.publication(v, g.ports, s.answering(here, g), here))
			}
		}
		if len(tasks) == 0 {
			continue
		}
		for _, g := range s.groupPorts(tasks, mesh) {
			pub := s.publication(v, g.ports, s.answering(here, g), here)
			if best := s.answering(tasks, g); len(best) > 0 && !slices.ContainsFunc(best, isHere) {
				pub = s.publication(v, g.ports, best, here)
				pub.priority = remoteServing
			}
			pub.Mesh = true
			out = append(out, pub)
		}
	}
	return dropDuplicatePorts(out)
}

// publication leads ports to the serving tasks. here has the service's tasks on this node.
func (s Service) publication(v *state.View, ports []manifest.Port, serving, here []Task) Publication {
	group := largestGroup(s.groupByTargets(serving, ports))
	pub := Publication{Service: s.Key, Ports: group.ports, Backends: backendAddrs(v, group.tasks), Local: backendAddrs(v, here)}
	for _, g := range s.groupByTargets(here, ports) {
		pub.LocalPorts = append(pub.LocalPorts, g.ports...)
	}
	switch {
	case len(pub.Backends) > 0:
		pub.priority = localServing
	case len(here) > 0:
		pub.priority = localIdle
	}
	// A task gets the host ports of a new spec only once the scheduler has found them free.
	isEstablished := func(t Task) bool {
		isSame := func(a, b manifest.Port) bool { return lookup.HostSide(a) == lookup.HostSide(b) }
		return t.fitness == ready && !t.isClosed && slices.EqualFunc(t.Manifest.Ports, s.Manifest.Ports, isSame)
	}
	pub.isGiving = len(s.former.Ports) > 0 || s.isLeaving(v)
	switch {
	case len(s.former.Ports) > 0 && len(serving) > 0:
		pub.standing = predecessor
	case !slices.ContainsFunc(serving, isEstablished):
	case pub.isGiving:
		pub.standing = predecessor
	default:
		pub.standing = owner
	}
	return pub
}

// answering returns the tasks behind some published ports: the ready ones that listen, or else all ready ones. If there
// are none, it returns those that still serve while they stop, or that fail their health check, as Docker does, because
// the check itself may be wrong. The last resorts are a task that is still starting, and the one for which clients wait.
func (s Service) answering(tasks []Task, g portGroup) []Task {
	if keeping := Keeping(tasks, g.protocol); len(keeping) > 0 {
		return keeping
	}
	if all := Ready(tasks); len(all) > 0 {
		return Listening(prefer(all, func(t Task) bool { return !t.isClosed }), g.socketOf)
	}
	if failing := Filter(tasks, func(t Task) bool { return t.failsCheck && !t.avoided }); len(failing) > 0 {
		return failing
	}
	return orAwaited(Filter(tasks, func(t Task) bool { return s.IsOpenEarly(t, g.socketOf(t)) }), tasks)
}

// servesUnchecked reports whether a task gets its published ports without waiting for the health check of its image.
func (s Service) servesUnchecked(v *state.View, t Task) bool {
	isHeldBack := s.IsIsolated || slices.Contains(s.Withheld, t.Gen)
	if t.fitness != starting || t.Desired != state.DesiredRun || t.isClosed || isHeldBack || !imagecheck.IsInherited(t.Manifest) {
		return false
	}
	if s.WaivedCheck != "" {
		return imagecheck.ReportOf(v, t.Task).Ready()
	}
	return imagecheck.HasAnswered(v, t.Task)
}

// dropDuplicatePorts leaves each port to the publication with the highest standing and priority. One that loses all its
// ports stays if other nodes may still forward them to its local tasks.
//
//inplace:ok it filters the new publications of its caller
func dropDuplicatePorts(all []Publication) []Publication {
	ranked := make([]*Publication, len(all))
	for i := range all {
		ranked[i] = &all[i]
	}
	slices.SortStableFunc(ranked, func(a, b *Publication) int {
		return cmp.Or(cmp.Compare(b.standing, a.standing), cmp.Compare(b.priority, a.priority))
	})
	winners := map[manifest.Port]*Publication{}
	for _, pub := range ranked {
		pub.Ports = slices.DeleteFunc(pub.Ports, func(p manifest.Port) bool {
			winner, isTaken := winners[lookup.HostSide(p)]
			if !isTaken {
				winners[lookup.HostSide(p)] = pub
			} else if winner.standing == owner && winner.Service != pub.Service && !pub.isGiving {
				if winner.Displaced == nil {
					winner.Displaced = map[string]manifest.Port{}
				}
				winner.Displaced[pub.Service] = p
			}
			return isTaken
		})
	}
	return slices.DeleteFunc(all, func(p Publication) bool {
		return len(p.Ports) == 0 && !(p.Mesh && p.priority == localServing)
	})
}

// isBackend reports whether published ports may lead to a task once it is ready.
func isBackend(t Task) bool {
	return t.Manifest.NetworkMode == "" && t.Ended.IsZero()
}

// backendAddrs returns each task's address on its first network that is not internal.
func backendAddrs(v *state.View, tasks []Task) []netip.Addr {
	var out []netip.Addr
	for _, t := range tasks {
		for _, at := range t.Manifest.Networks {
			n, addr := v.Networks.Ref(at.Network), t.Addr(at.Network)
			canPublish := n != nil && !n.Value.On(t.Node).Internal && n.Value.On(t.Node).Macvlan == nil
			if canPublish && addr.IsValid() {
				out = append(out, addr)
				break
			}
		}
	}
	return out
}

// isPublishing reports whether the service has ports, and tasks now or soon.
func (s Service) isPublishing() bool {
	if len(s.Manifest.Ports)+len(s.former.Ports) == 0 {
		return false
	}
	expectsTasks := !s.Manifest.Job() && s.Replicas(s.Manifest) > 0
	return expectsTasks || slices.ContainsFunc(s.Tasks, func(t Task) bool { return t.Ended.IsZero() })
}

func (s Service) wantsMesh(p manifest.Port) bool {
	addr, err := netip.ParseAddr(p.HostIP)
	staysLocal := p.Mode == manifest.PortModeHost || (err == nil && !addr.IsUnspecified())
	isListed := s.Manifest.Machine() != "" // its ports open only where its tasks run
	return s.Balanced && s.Manifest.NetworkMode == "" && !staysLocal && !isListed
}

// isLeaving reports whether the service was removed from Git.
func (s Service) isLeaving(v *state.View) bool {
	stack, name, _ := strings.Cut(s.Key, "/")
	e := v.Stacks.Ref(stack)
	if s.Removing || e == nil || e.Value.Applied == nil {
		return s.Removing
	}
	return change.DepartureOf(&e.Value, v.AppliedRelease(&e.Value), name).YieldsPorts()
}

type hostPort struct {
	number   uint16
	protocol string
}

// claim lists the services that publish a port. Those that are being removed do not count, so that
// a renamed service stays on the mesh.
type claim struct {
	services  []string
	wantsMesh bool
}

type portClaims map[hostPort]claim

func claimPorts(v *state.View, services []Service) portClaims {
	out := portClaims{}
	for _, s := range services {
		if !s.isPublishing() || s.isLeaving(v) {
			continue
		}
		for _, p := range Ports(s.Service, s.Manifest) {
			key := hostPort{p.Published, p.Proto()}
			c := out[key]
			out[key] = claim{slices.Compact(append(c.services, s.Key)), c.wantsMesh || s.wantsMesh(p)}
		}
	}
	return out
}

func (claims portClaims) allowsMesh(p manifest.Port) bool {
	c := claims[hostPort{p.Published, p.Proto()}]
	return len(c.services) == 0 || (len(c.services) == 1 && c.wantsMesh)
}

// SharedPort is a port that stays off the routing mesh because several services publish it.
type SharedPort struct {
	Port     uint16
	Protocol string
	Services []string // sorted
}

// SharedPorts returns the ports that stay node-local because of a conflict, sorted by number.
func SharedPorts(v *state.View) []SharedPort {
	var services []Service
	for key, e := range v.Services.All() {
		if spec := v.FindSpec(e.Value.Target); spec != nil && len(spec.Ports) > 0 {
			services = append(services, Find(v, Observer{}, key))
		}
	}
	claims := claimPorts(v, services)
	var out []SharedPort
	for _, s := range services {
		for _, p := range Ports(s.Service, s.Manifest) {
			key := hostPort{p.Published, p.Proto()}
			if c := claims[key]; len(c.services) > 1 && c.wantsMesh {
				out = append(out, SharedPort{key.number, key.protocol, c.services})
				delete(claims, key)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b SharedPort) int { return cmp.Compare(a.Port, b.Port) })
	return out
}
