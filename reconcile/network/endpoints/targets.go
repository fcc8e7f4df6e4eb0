package endpoints

import (
	"cmp"
	"slices"

	"github.com/gitopsd/gitopsd/reconcile/internal/lookup"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file maps host ports to the ports of tasks, which differ while an update changes a container port.

// portsOn returns the ports with the targets that the task's own spec gives them.
func (s Service) portsOn(t Task, ports []manifest.Port) []manifest.Port {
	if t.Manifest == s.Manifest {
		return ports
	}
	exact := map[manifest.Port]uint16{}
	anyAddress := map[hostPort]uint16{}
	for _, p := range t.Manifest.Ports {
		exact[lookup.HostSide(p)] = p.Target
		anyAddress[hostPort{p.Published, p.Proto()}] = p.Target
	}
	out := slices.Clone(ports)
	for i, p := range out {
		out[i].Target = cmp.Or(exact[lookup.HostSide(p)], anyAddress[hostPort{p.Published, p.Proto()}], p.Target)
	}
	return out
}

// targetGroup is a set of tasks that have the same targets.
type targetGroup struct {
	ports []manifest.Port
	tasks []Task
}

// groupByTargets groups tasks by their targets for the ports. The first group is that of the service's target spec,
// and may have no task.
func (s Service) groupByTargets(tasks []Task, ports []manifest.Port) []targetGroup {
	groups := []targetGroup{{ports: ports}}
	for _, t := range tasks {
		own := s.portsOn(t, ports)
		at := slices.IndexFunc(groups, func(g targetGroup) bool { return slices.Equal(g.ports, own) })
		if at < 0 {
			at = len(groups)
			groups = append(groups, targetGroup{ports: own})
		}
		groups[at].tasks = append(groups[at].tasks, t)
	}
	return groups
}

// largestGroup returns the first of the groups with the most tasks. A node forwards a host port to only one target.
func largestGroup(groups []targetGroup) targetGroup {
	return slices.MaxFunc(groups, func(a, b targetGroup) int { return cmp.Compare(len(a.tasks), len(b.tasks)) })
}
