package reach

import (
	"slices"

	"github.com/gitopsd/gitopsd/cluster/keeper/names"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// servicePorts returns the ports for a service's SRV records: named ones, then published ones.
func servicePorts(spec *manifest.Service) []names.ServicePort {
	var out []names.ServicePort
	for _, name := range state.Keys(spec.SRV) {
		out = append(out, names.ServicePort{Name: name, Port: spec.SRV[name].First, Protocol: spec.SRV[name].Protocol})
	}
	for _, p := range spec.Ports[:min(len(spec.Ports), manifest.MaxSRVPorts)] {
		isListed := func(o names.ServicePort) bool { return o.Port == p.Target && o.Protocol == p.Proto() }
		if !slices.ContainsFunc(out, isListed) {
			out = append(out, names.ServicePort{Port: p.Target, Protocol: p.Proto()})
		}
	}
	return out
}
