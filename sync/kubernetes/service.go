package kubernetes

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// service is a Kubernetes Service.
type service struct {
	backends  []*workload
	name      string            // fully qualified
	protocols map[uint16]string // appProtocol by port

	ports       []manifest.FrontendPort // those for TCP, without their targets
	canBeRouted bool                    // it has one address for all its pods
	rule        *destinationRule        // may be nil
}

func (c *converter) readService(o *object) {
	spec := o.top().get("spec")
	kind := spec.get("type").oneOf("ClusterIP", "NodePort", "LoadBalancer", "ExternalName")
	s := &service{name: serviceDomain(o.namespace, o.name), protocols: map[uint16]string{}}
	c.services[o.ref("", o.name)] = s
	front := manifest.Frontend{Name: s.name, Headless: spec.get("clusterIP").str() == "None"}
	front.NotReady = spec.get("publishNotReadyAddresses").isTrue()
	if !front.Headless && kind != "ExternalName" {
		c.out.ClusterIPs = append(c.out.ClusterIPs, s.name)
	}
	labels := spec.get("selector").stringMap()
	for path, usual := range map[string]string{"sessionAffinity": "None", "internalTrafficPolicy": "Cluster"} {
		if value := spec.get(path).str(); value != "" && value != usual {
			spec.get(path).notice("has no effect; connections go to all ready pods in turn")
		}
	}
	if address := spec.get("clusterIP"); address.str() != "" && !front.Headless {
		address.notice("has no effect; use the Service's name")
	}
	pod := labels[podNameLabel]
	switch {
	case kind == "ExternalName":
		c.aliases[s.name] = strings.TrimSuffix(spec.get("externalName").str(), ".")
	case len(labels) == 0:
		spec.notice("has no selector, so nothing answers for the Service")
	default:
		delete(labels, podNameLabel)
		s.backends = c.selected(o.namespace, equalLabels(labels))
		if cut := strings.LastIndexByte(pod, '-'); cut > 0 {
			ordinal, _ := strconv.Atoi(pod[cut+1:])
			front.Slot, front.Headless = ordinal+1, true
			s.backends = slices.DeleteFunc(s.backends, func(w *workload) bool { return w.obj.name != pod[:cut] })
		}
		// A job's pods match by accident when a chart gives them the labels of the application.
		s.backends = slices.DeleteFunc(s.backends, func(w *workload) bool { return w.Job() && !front.Headless })
		if len(s.backends) == 0 {
			spec.get("selector").notice("matches no pod of this stack, so nothing answers for the Service")
		}
	}
	c.readServicePorts(s, spec, front, kind)
	s.canBeRouted = !front.Headless && len(s.backends) > 0
}

func (c *converter) readServicePorts(s *service, spec node, front manifest.Frontend, kind string) {
	mode := ""
	if spec.get("externalTrafficPolicy").oneOf("Cluster", "Local") == "Local" {
		mode = manifest.PortModeHost
	}
	var way exposure
	if kind == "NodePort" || kind == "LoadBalancer" {
		way = serviceExposure(spec.obj)
	}
	ports, items := map[*workload][]manifest.FrontendPort{}, spec.get("ports").items()
	for _, n := range items {
		p := manifest.FrontendPort{Name: n.get("name").str(), Port: n.get("port").port(), Protocol: n.get("protocol").protocol()}
		target, nodePort := cmp.Or(n.get("targetPort").str(), n.get("port").str()), n.get("nodePort").port()
		s.protocols[p.Port] = n.get("appProtocol").str()
		if p.Protocol == "tcp" {
			s.ports = append(s.ports, p)
		}
		isPublished := false
		for _, w := range s.backends {
			if p.Target = w.findPort(target, p.Protocol); p.Target == 0 {
				n.get("targetPort").notice("is %q, which is no container port of %s, so it gets no connections there", target, w.obj)
				continue
			}
			ports[w] = append(ports[w], p)
			if front.Slot > 0 && p.Target != p.Port {
				n.get("targetPort").refuse("must equal port in a Service that selects one pod")
			}
			if other := w.translated(p); other != 0 && other != p.Target && !front.Headless {
				n.refuse("leads to port %d of %s, but in another Service to port %d; use different port numbers",
					p.Target, w.obj, other)
			}
			published := manifest.Port{Published: nodePort, Target: p.Target, Protocol: p.Protocol, Mode: mode}
			switch {
			case kind != "NodePort" && kind != "LoadBalancer":
			case isPublished || front.Slot > 0:
				n.refuse("can be published only for all pods of one workload; change the selector, or make the Service a ClusterIP")
			default:
				if kind == "LoadBalancer" {
					published.Published = p.Port
				}
				c.out.Origins[w.Name+".ports"], isPublished = n.pos(), true
				c.publishFor(w, published, way)
			}
		}
	}
	s.backends = slices.DeleteFunc(slices.Clone(s.backends), func(w *workload) bool {
		return len(items) > 0 && len(ports[w]) == 0
	})
	for _, w := range s.backends {
		if w.NetworkMode == "host" {
			spec.notice("selects %s, which is on the host's network and so has no address under this name", w.obj)
		}
		front.Ports = ports[w]
		w.Frontends, c.out.Origins[w.Name+".frontends"] = append(w.Frontends, front), spec.pos()
		slices.SortFunc(w.Frontends, func(a, b manifest.Frontend) int { return strings.Compare(a.Name, b.Name) })
	}
}

// translated returns the target that a port of the workload's virtual IP has so far, or 0.
func (w *workload) translated(p manifest.FrontendPort) uint16 {
	for _, f := range w.Frontends {
		for _, other := range f.Ports {
			if !f.Headless && other.Port == p.Port && other.Protocol == p.Protocol {
				return other.Target
			}
		}
	}
	return 0
}

// resolveInternalRoutes lets an internal route name the port of a Service instead of the container's. It warns about
// the Services that such a route cannot cover.
func (c *converter) resolveInternalRoutes(w *workload, routes []manifest.Route) {
	hasInternal := false
	for i := range routes {
		r := &routes[i]
		if r.Internal && !w.hasTargetPort(r.Port) {
			r.Port = cmp.Or(w.translated(manifest.FrontendPort{Port: r.Port, Protocol: "tcp"}), r.Port)
		}
		hasInternal = hasInternal || r.Internal && r.Frontend == ""
	}
	for _, o := range c.objects {
		if !hasInternal || !o.isOneOf("/Service") {
			continue
		}
		if s := c.services[o.ref("", o.name)]; s != nil && len(s.backends) > 1 && slices.Contains(s.backends, w) {
			o.top().add(manifest.Warn, RuleIgnored, "selects several workloads, so its clients bypass the internal "+
				"route of %s; add service: %s to that route", w.obj, o.name)
		}
	}
}

// hasTargetPort reports whether a container declares a port, or a Service leads to it.
func (w *workload) hasTargetPort(port uint16) bool {
	isTarget := func(p manifest.FrontendPort) bool { return p.Target == port }
	return slices.ContainsFunc(w.ports, isTarget) ||
		slices.ContainsFunc(w.Frontends, func(f manifest.Frontend) bool { return slices.ContainsFunc(f.Ports, isTarget) })
}
