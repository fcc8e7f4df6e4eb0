package address

import (
	"context"
	"fmt"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// The reason IDs of this feature.
const (
	ReasonMoved = "address.moved"
)

func (s *service) show(ctx context.Context, _ api.Reader, _ struct{}) (api.AddressStatus, error) {
	isCurrent := s.catchUp(ctx)
	v := s.View()
	settings := settingsOf(v)
	status := api.AddressStatus{
		Addresses: []api.AddressInfo{}, Records: []api.DNSRecordInfo{}, Settings: settings.Value, Version: settings.Version,
	}
	for _, e := range leases.All(v) {
		l := e.Value
		info := api.AddressInfo{AddressSpec: l.AddressSpec, State: api.AddressHeld}
		if l.Holder != "" {
			info.Node = v.NodeName(l.Holder)
		}
		switch r, _ := reportOf(v, l.Holder, l.Address); {
		case !isCurrent, l.Holder != "" && !isReachable(v, l.Holder):
			info.State = api.AddressUnknown
		case l.Taken.IsZero() || r.Held != l.Epoch || r.Error != "":
			info.State = api.AddressPending
		case l.Previous != "":
			info.State = api.AddressMoving
		}
		for _, notice := range leaseNotices(v, l) {
			info.Problems = append(info.Problems, notice.Reason)
		}
		status.Addresses = append(status.Addresses, info)
	}
	for host, e := range hostRecords.All(v) {
		if zoneOf(host, settings.Value.DNSZones) == "" {
			continue
		}
		info := api.DNSRecordInfo{Host: host, Problem: e.Value.Problem}
		for _, addr := range e.Value.Published {
			info.Addresses = append(info.Addresses, addr.String())
		}
		status.Records = append(status.Records, info)
	}
	for id := range departures.All(v) {
		if node, _ := v.Nodes.Get(id); node.Value.Availability == state.Paused {
			status.Leaving = append(status.Leaving, id)
		}
	}
	return status, nil
}

func newNotice(severity api.Severity, id, format string, args ...any) api.Notice {
	return api.Notice{Severity: severity, Reason: state.Reason{ID: id, Message: fmt.Sprintf(format, args...)}}
}

func leaseNotices(v *state.View, l lease) []api.Notice {
	nodes := candidatesOf(v, l.Address)
	holder, isAwaitingReport := nodes[l.Holder], false
	cause := "no other node is reachable"
	for _, id := range state.Keys(nodes) {
		if _, ok := reportOf(v, id, l.Address); !ok && isReachable(v, id) && !l.WasHeld {
			isAwaitingReport = true
		}
		if nodes[id].Error != "" && isReachable(v, id) {
			cause = "on " + v.NodeName(id) + ", " + nodes[id].Error
		}
	}
	switch {
	case holder.Conflict != "":
		return []api.Notice{newNotice(api.SeverityError, catalog.AddressConflict,
			"another machine (%s) answers for floating address %s", holder.Conflict, l.Address)}
	case l.successor(nodes) != "" || isAwaitingReport:
	case holder.rank == unusable:
		return []api.Notice{newNotice(api.SeverityCritical, catalog.AddressUnheld,
			"no node can hold floating address %s: %s", l.Address, cause)}
	case len(nodes) > 1 && !l.Taken.IsZero():
		return []api.Notice{newNotice(api.SeverityWarning, catalog.AddressNoStandby,
			"no node can take floating address %s over from %s: %s", l.Address, v.NodeName(l.Holder), cause)}
	}
	return nil
}

func notices(v *state.View) (all []api.Notice) {
	for _, e := range leases.All(v) {
		all = append(all, leaseNotices(v, e.Value)...)
	}
	settings := settingsOf(v).Value
	hosts := map[state.Reason][]string{} // one failing provider is one problem
	var problems []state.Reason
	for host, e := range hostRecords.All(v) {
		if problem := e.Value.Problem; problem.ID != "" && zoneOf(host, settings.DNSZones) != "" {
			if hosts[problem] == nil {
				problems = append(problems, problem)
			}
			hosts[problem] = append(hosts[problem], host)
		}
	}
	for _, problem := range problems {
		all = append(all, newNotice(api.SeverityWarning, problem.ID, "DNS records of %s: %s",
			state.ListSome(hosts[problem]), problem.Message))
	}
	for id, e := range v.Nodes.All() {
		if fault, ok := healthFaults.OnNode(id).Get(v, singleton); ok && e.Value.Gone == nil {
			notice := newNotice(api.SeverityError, catalog.AddressHealthPort, "the health endpoint of %s is down: %s",
				e.Value.Name, fault.Value)
			notice.Node = e.Value.Name
			all = append(all, notice)
		}
	}
	return all
}

func (s *service) emitMetrics(emit api.Emit) {
	for addr := range leases.All(s.View()) {
		value := 0.0
		if _, isHeld := s.held.Load(addr); isHeld {
			value = 1
		}
		emit(api.MetricAddressHeld, value, addr)
	}
}
