package change

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/placement/schedule"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Kind is a way in which clients reach a service.
type Kind string

// The kinds of holdings.
const (
	KindName     Kind = "name"     // the service's name or an alias
	KindFrontend Kind = "frontend" // the fully qualified name of a Kubernetes Service
	KindPort     Kind = "port"
	KindRoute    Kind = "route"
)

// Holding is something through which clients reach a service. Equal holdings are the same to a client, whichever
// service has them.
type Holding struct {
	Kind    Kind
	Network string // of a name or a frontend
	Value   string // the name, the [schedule.PortKey], or the route's Match
}

// Holdings lists the names, fixed host ports and public routes of a service. A job serves no client, and has none.
func Holdings(spec *manifest.Service) (all []Holding) {
	if spec.Job() {
		return nil
	}
	for _, at := range spec.Networks {
		for _, name := range Names(spec, at.Network) {
			all = append(all, Holding{KindName, at.Network, name})
		}
		for _, f := range spec.Frontends {
			all = append(all, Holding{KindFrontend, at.Network, f.Name})
		}
	}
	for _, p := range spec.Ports {
		if p.Published != 0 {
			all = append(all, portHolding(p))
		}
	}
	for i := range spec.Routes {
		if !spec.Routes[i].Internal {
			all = append(all, routeHolding(&spec.Routes[i]))
		}
	}
	return all
}

func portHolding(p manifest.Port) Holding { return Holding{Kind: KindPort, Value: schedule.PortKey(p)} }

func routeHolding(r *manifest.Route) Holding { return Holding{Kind: KindRoute, Value: r.Match("")} }

// Names returns the names of a service on a network: its own, unless it omits that there, and its aliases.
func Names(spec *manifest.Service, network string) []string {
	switch {
	case !isAttached(spec, network):
		return nil
	case !spec.HasNameOn(network):
		return Aliases(spec, network)
	}
	return append([]string{spec.Name}, Aliases(spec, network)...)
}

// HasName reports whether a DNS name, declared or generated, leads to a service of a stack or to one of its tasks.
func HasName(stack string, spec *manifest.Service, name string) bool {
	name = strings.ToLower(name)
	return hasUnqualifiedName(stack, spec, name) || slices.ContainsFunc(spec.Networks, func(at manifest.Attachment) bool {
		short, isQualified := strings.CutSuffix(name, "."+strings.ToLower(at.Network))
		return isQualified && hasUnqualifiedName(stack, spec, short)
	})
}

// hasUnqualifiedName is HasName for a lowercase name that does not end with a network.
func hasUnqualifiedName(stack string, spec *manifest.Service, full string) bool {
	service := strings.ToLower(spec.Name)
	name := strings.TrimPrefix(strings.TrimSuffix(full, "."+stack), "tasks.")
	task := strings.TrimSuffix(name, "."+service)
	prefix := strings.TrimRight(task, "0123456789")
	taskPrefixes := []string{service + "-", stack + "-" + service + "-", stack + "_" + service + "_"}
	isOfTask := prefix != task && slices.Contains(taskPrefixes, prefix)
	isGenerated := slices.Contains([]string{stack + "_" + service, "stable." + service, "canary." + service}, name)
	if isGenerated || isOfTask || full == service+"."+stack {
		return len(spec.Networks) > 0 && !spec.Job()
	}
	return slices.ContainsFunc(Holdings(spec), func(h Holding) bool {
		isDeclared := strings.EqualFold(h.Value, name) || strings.EqualFold(h.Value, full) || "tasks."+h.Value == full
		return h.Network != "" && isDeclared
	})
}

// Aliases returns the additional names that a spec declares on a network, sorted.
func Aliases(spec *manifest.Service, network string) (names []string) {
	for i := range spec.Containers {
		if c := &spec.Containers[i]; !c.PreStart {
			names = append(names, c.ContainerName, c.Name)
		}
	}
	if !manifest.Templated(spec.Hostname) {
		names = append(names, spec.Hostname)
	}
	for _, at := range spec.Networks {
		if at.Network == network {
			names = append(names, at.Aliases...)
		}
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == "" || name == spec.Name })
	slices.Sort(names)
	return slices.Compact(names)
}

func isAttached(spec *manifest.Service, network string) bool {
	return slices.ContainsFunc(spec.Networks, func(at manifest.Attachment) bool { return at.Network == network })
}
