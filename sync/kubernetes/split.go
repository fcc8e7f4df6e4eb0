package kubernetes

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/extension"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file divides the requests to a host or a Service among workloads.

const (
	maxWeight         = 1000000
	writeRoutesAdvice = "set the routes under services: in gitops.yaml, and list this object under skip:"
)

// destination is a part of a split: some workloads behind a port of a Service.
type destination struct {
	at        node
	service   *service
	workloads []*workload
	port      string // see [service.findPort]
	weight    int64  // positive
	settings  route  // keys that only its routes have
}

// addSplit gives a copy of a route to each workload of the destinations. A single one gets no weight.
func (c *converter) addSplit(base route, exposures []exposure, at node, destinations []destination) {
	if base["host"] == "" {
		warnOfNoHost(at)
		return
	}
	routes := map[*workload]route{}
	for _, d := range destinations {
		for _, w := range d.workloads {
			p, hasPort := d.service.findPort(w, d.port)
			r := maps.Clone(base)
			maps.Copy(r, d.settings)
			d.service.setPort(r, p)
			if !hasPort {
				d.at.refuse("has no TCP port %.80s that leads to %s; use a port of the Service", d.port, w.obj)
			} else if routes[w] != nil && manifest.Hash(routes[w]) != manifest.Hash(r) {
				d.at.refuse("leads to %s again, with another port or policy; give each version its own workload", w.obj)
			}
			routes[w] = r
		}
	}
	weights := weighWorkloads(destinations)
	for _, w := range c.workloads {
		r := routes[w]
		if r == nil {
			continue
		}
		if len(routes) > 1 {
			r["weight"] = int(weights[w])
		}
		if isShared := len(routes) > 1 || r["internal"] == true; isShared && c.hasOwnRoutes(w) {
			at.refuse("leads to %s, whose routes gitops.yaml replaces; remove those, or %s", w.obj, writeRoutesAdvice)
		}
		c.giveRoute(w, r, exposures, at)
	}
}

// weighWorkloads divides the weight of each destination among its workloads, by their replicas.
func weighWorkloads(destinations []destination) map[*workload]int64 {
	const precision = 10000 // the sum of weights that have to be scaled
	var total int64
	isDivided := false
	for _, d := range destinations {
		total += d.weight
		isDivided = isDivided || len(d.workloads) > 1
	}
	sum := total
	if isDivided || total > maxWeight {
		sum = precision
	}
	weights := map[*workload]int64{}
	for _, d := range destinations {
		var replicas int64
		for _, w := range d.workloads {
			replicas += int64(max(1, w.Replicas))
		}
		for _, w := range d.workloads {
			weights[w] += max(1, sum*d.weight*int64(max(1, w.Replicas))/(total*replicas))
		}
	}
	return weights
}

// findService returns the Service of this stack that a DNS name means in a namespace, or nil.
func (c *converter) findService(namespace, host string) *service {
	host = strings.TrimSuffix(strings.TrimSuffix(host, "."+clusterDomain), ".svc")
	name, own, _ := strings.Cut(host, ".")
	return c.services[reference{namespace: cmp.Or(own, namespace), name: name}]
}

var _ extension.FrontendDocument = (*converter)(nil)

// LookupFrontend implements [extension.FrontendDocument].
func (c *converter) LookupFrontend(service, address string) (name string, port manifest.FrontendPort, err error) {
	w := c.workloadNamed(service)
	host, number, _ := strings.Cut(address, ":")
	s := c.findService(w.obj.namespace, host)
	if s == nil || !s.canBeRouted {
		return "", port, errors.New("is no Service of this stack with pods and a cluster IP; use the name of one")
	}
	i := slices.IndexFunc(s.ports, func(p manifest.FrontendPort) bool {
		return strconv.Itoa(int(p.Port)) == number || number == "" && len(s.ports) == 1
	})
	if i < 0 {
		return "", port, fmt.Errorf("does not name one of the Service's TCP ports; write %s:PORT", host)
	}
	port = s.ports[i]
	if own, isSelected := s.findPort(w, strconv.Itoa(int(port.Port))); isSelected {
		port = own
	}
	return s.name, port, nil
}

// addDefaultRoutes completes each port of a Service that has routes for only some requests. The others still go to all
// its workloads.
func (c *converter) addDefaultRoutes() {
	defaults := map[string]manifest.Route{} // by URL
	isComplete := map[string]bool{}
	for i := range c.out.Services {
		for _, r := range c.out.Services[i].Routes {
			if r.Frontend != "" {
				all := manifest.Route{Internal: true, Frontend: r.Frontend, FrontendPort: r.FrontendPort, H2C: r.H2C}
				url := all.URL("")
				defaults[url] = all
				isComplete[url] = isComplete[url] || r.MatchesAll()
			}
		}
	}
	for _, url := range slices.Sorted(maps.Keys(defaults)) {
		r := defaults[url]
		s := c.findService("", r.Frontend)
		if isComplete[url] || s == nil || len(s.backends) == 0 {
			continue
		}
		if !c.reserveRoutes(s.backends[0].obj.top(), len(s.backends)) {
			return
		}
		for _, w := range s.backends {
			if p, hasPort := s.findPort(w, strconv.Itoa(int(r.FrontendPort))); hasPort && w.NetworkMode == "" {
				spec := c.out.Service(w.Name)
				r.Port = p.Target
				if protocol := s.istioProtocol(p); protocol != "" { // the other routes may lead to other ports
					r.H2C = protocol == "h2c"
				}
				r.Weight = max(1, spec.Replicas)
				spec.Routes = append(spec.Routes, r)
			}
		}
	}
}
