package endpoints

import (
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// ClusterIPs returns the addresses of all Kubernetes Services. One that is moving between stacks is listed once.
func ClusterIPs(v *state.View) (out []state.ClusterIP) {
	seen := map[string]bool{}
	for _, e := range v.Stacks.All() {
		for _, ip := range e.Value.ClusterIPs {
			if !seen[ip.Addr] {
				seen[ip.Addr] = true
				out = append(out, ip)
			}
		}
	}
	return out
}

// Behind returns the services that get the connections to a cluster IP, each with only the tasks that do. A service
// whose tasks have no open port yet is used only if there is no other.
func Behind(ip state.ClusterIP, services []Service) (out []Service) {
	for _, s := range services {
		if s.Tasks = selectedTasks(ip, &s); len(s.Tasks) > 0 {
			out = append(out, s)
		}
	}
	canAnswer := func(s Service) bool { return slices.ContainsFunc(s.Tasks, Task.canAnswer) }
	if slices.ContainsFunc(out, canAnswer) {
		out = slices.DeleteFunc(out, func(s Service) bool { return !canAnswer(s) })
	}
	return out
}

func (t Task) canAnswer() bool {
	return !t.listensNowhere && !t.avoided && !(t.IsAwaited && t.fitness < ready)
}

// CanAnswer reports whether the service has a ready task that may have an open port, on a node that the observer reaches.
func (s Service) CanAnswer() bool { return slices.ContainsFunc(Ready(s.Tasks), Task.canAnswer) }

// selectedTasks returns the tasks of a service that are behind a cluster IP. While a rollout adds or removes the
// frontend, it leads to old and new tasks alike.
func selectedTasks(ip state.ClusterIP, s *Service) []Task {
	f := s.Manifest.Frontend(ip.Name)
	for i := 0; f == nil && i < len(s.Tasks); i++ {
		if s.Tasks[i].Desired == state.DesiredRun {
			f = s.Tasks[i].Manifest.Frontend(ip.Name)
		}
	}
	if f == nil {
		return nil
	}
	tasks := Filter(s.Tasks, func(t Task) bool { return t.Addr(ip.Network).IsValid() && (f.Slot == 0 || f.Slot == t.Slot) })
	for i := range tasks {
		if tasks[i].Manifest.Frontend(ip.Name) == nil && s.Manifest.Frontend(ip.Name) != nil {
			tasks[i].Manifest = s.Manifest // its own spec has no ports for this address
		}
	}
	if f.NotReady {
		return Filter(tasks, func(t Task) bool { return (t.isCandidate || t.IsAwaited) && t.Ended.IsZero() })
	}
	return ReadyOrAwaited(tasks)
}

// RoutedPorts returns the service whose internal routes cover a cluster IP, and maps the TCP ports of the address
// to those of its tasks. backends is the result of [Behind]. A route leads to all tasks of one service, so it covers
// no address that leads elsewhere. The [Destinations] of a port take precedence.
func RoutedPorts(ip state.ClusterIP, backends []Service) (owner Service, ports map[uint16]uint16) {
	if len(backends) != 1 {
		return Service{}, nil
	}
	owner = backends[0]
	f := owner.Manifest.Frontend(ip.Name)
	if f == nil || f.Slot > 0 {
		return Service{}, nil
	}
	ports = map[uint16]uint16{}
	for _, r := range owner.Manifest.Routes {
		if r.Internal && r.Frontend == "" {
			ports[r.Port] = r.Port
		}
	}
	for _, p := range f.Ports {
		if p.Protocol == "tcp" {
			ports[p.Port] = p.Target
		}
	}
	return owner, ports
}

// Destination is a port of a service's tasks.
type Destination struct {
	Service Service
	Port    uint16
}

// Destinations returns where the routes that name a port of a cluster IP lead. The services of a stack get their routes
// one by one, so it returns nil until every request has a route.
func Destinations(ip state.ClusterIP, port uint16, services []Service) (all []Destination) {
	isComplete := false
	for _, s := range services {
		for i := range s.Manifest.Routes {
			r := &s.Manifest.Routes[i]
			if r.Frontend == ip.Name && r.FrontendPort == port && s.PodNetwork() == ip.Network {
				all = append(all, Destination{s, r.Port})
				isComplete = isComplete || r.MatchesAll()
			}
		}
	}
	if !isComplete {
		return nil
	}
	return all
}

// PodNetwork returns the network of the Kubernetes Services that the service's routes name, or "". Other sources and
// previews have the same names on other networks.
func (s Service) PodNetwork() string {
	if len(s.Manifest.Networks) == 0 {
		return ""
	}
	return s.Manifest.Networks[0].Network
}
