package extension

import (
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file reads the keys with which several services share the requests to one address.

// FrontendDocument is a [Document] that has Kubernetes Services.
type FrontendDocument interface {
	// LookupFrontend resolves NAME[.NAMESPACE][:PORT] for a service. The port has no Target unless it leads to that
	// service. An error continues the sentence "service is ADDRESS, which".
	LookupFrontend(service, address string) (name string, port manifest.FrontendPort, err error)
}

// readFrontend converts the key service, and makes the Service's target the default port.
func (r *routeReader) readFrontend() {
	document, hasFrontends := r.c.Document.(FrontendDocument)
	switch {
	case r.in.Service == "":
	case !hasFrontends:
		r.refuse("service", "service names a Kubernetes Service, which this format does not have; remove it")
	case !r.in.Internal:
		r.refuse("service", "service applies only to internal routes; set internal: true, or remove it")
	default:
		name, port, err := document.LookupFrontend(r.service, r.in.Service)
		if err != nil {
			r.refuse("service", "service is %.80q, which %v", r.in.Service, err)
		}
		r.out.Frontend = name
		r.out.FrontendPort = port.Port
		r.out.Port = port.Target
	}
}

func (r *routeReader) readWeight() {
	if r.in.Weight == nil {
		return
	}
	r.out.Weight = *r.in.Weight
	if r.in.Internal && r.in.Service == "" {
		r.refuse("weight", "internal routes share requests only at a Kubernetes Service; name it with service, or remove weight")
	}
}

// conflictWith says why the route cannot share its requests with the previous one of the same match, which may be nil.
// It returns "" if it can.
func (r *routeReader) conflictWith(other *routeReader) string {
	switch {
	case other == nil:
		return ""
	case other.service == r.service:
		return "is already routed to " + other.service + "; change the host, path or headers"
	case other.out.Weight == 0 || r.out.Weight == 0:
		return "is already routed to " + other.service + "; change the host, path or headers, or give both a weight"
	case other.out.AccessHash() != r.out.AccessHash():
		return "has other access rules for " + other.service + ", which shares its requests; " +
			"make access, allowFrom, basicAuth, forwardAuth and rateLimit equal"
	}
	return ""
}
