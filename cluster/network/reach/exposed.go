package reach

import (
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/network"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
)

// exposureGrace is how long other nodes can still reach a task's port after its published port or route has left it.
// They may apply that change later than this node. A connection that they forward meanwhile would hang, because its
// retransmissions go to the same task.
const exposureGrace = 10 * time.Second

// exposures tracks the ports of local tasks that other nodes may forward to.
type exposures struct {
	wanted    []network.Service
	withdrawn []withdrawal
}

// withdrawal holds the ports that one task has lost.
type withdrawal struct {
	service network.Service // with one backend
	until   time.Time
}

// update returns the wanted ports, and those that were withdrawn within the grace period from a task that is still here.
func (e *exposures) update(wanted []network.Service, assigned []converge.Assignment, now time.Time) []network.Service {
	if !reflect.DeepEqual(wanted, e.wanted) {
		for _, s := range withdrawnPorts(e.wanted, wanted) {
			e.withdrawn = append(e.withdrawn, withdrawal{service: s, until: now.Add(exposureGrace)})
		}
		e.wanted = wanted
	}
	e.withdrawn = slices.DeleteFunc(slices.Clone(e.withdrawn), func(w withdrawal) bool {
		return now.After(w.until) || !hasTaskAt(assigned, w.service.Key, w.service.Backends[0])
	})
	all := slices.Clip(wanted)
	for _, w := range e.withdrawn {
		all = append(all, w.service)
	}
	return all
}

// withdrawnPorts returns, for each backend, the ports that only before has.
func withdrawnPorts(before, after []network.Service) (withdrawn []network.Service) {
	type destination struct {
		addr     netip.Addr
		protocol network.Protocol
		port     uint16
	}
	remaining := map[destination]bool{}
	for _, s := range after {
		for _, addr := range s.Backends {
			for _, p := range s.Ports {
				remaining[destination{addr, p.Protocol, p.Target}] = true
			}
		}
	}
	for _, s := range before {
		for _, addr := range s.Backends {
			ports := slices.DeleteFunc(slices.Clone(s.Ports), func(p network.Port) bool {
				return remaining[destination{addr, p.Protocol, p.Target}]
			})
			if len(ports) > 0 {
				withdrawn = append(withdrawn, network.Service{Key: s.Key, Ports: ports, Backends: []netip.Addr{addr}})
			}
		}
	}
	return withdrawn
}

func hasTaskAt(assigned []converge.Assignment, service string, addr netip.Addr) bool {
	for i := range assigned {
		task := &assigned[i].Task
		if task.Key() != service || !task.Ended.IsZero() {
			continue
		}
		for _, own := range task.Addrs {
			if own == addr.String() {
				return true
			}
		}
	}
	return false
}
