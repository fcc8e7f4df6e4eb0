package converge

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// maxCheckedPorts limits the published ports of a service whose sockets are reported.
const maxCheckedPorts = 256

// Entrance is a way for outside clients to reach a task: a published port or a route.
type Entrance struct {
	Name    string // identifies it across updates, such as "published port 8081/tcp"
	Port    string // of the task, such as "80/tcp"
	IsRoute bool
	InRange bool // it is part of a range of published ports, of which a program often uses only some
}

// Entrances lists the entrances of a task with the given report. Jobs have none.
func Entrances(spec *manifest.Service, r *state.Report) (out []Entrance) {
	if spec.IgnoresAnswers || spec.Job() {
		return nil
	}
	ports := spec.Ports[:min(len(spec.Ports), maxCheckedPorts)]
	for _, p := range ports {
		if p.Proto() == "sctp" || spec.NetworkMode != "" {
			continue
		}
		e := Entrance{Port: fmt.Sprintf("%d/%s", p.Target, p.Proto())}
		e.Name = fmt.Sprintf("published port %d/%s", p.Published, p.Proto())
		if p.Published == 0 {
			e.Name = "the published port of " + e.Port
		}
		e.InRange = slices.ContainsFunc(ports, func(o manifest.Port) bool {
			return o.Protocol == p.Protocol && (o.Target == p.Target+1 || o.Target == p.Target-1)
		})
		out = append(out, e)
	}
	for i := range spec.Routes {
		route := &spec.Routes[i]
		if isRedirect := route.Redirect.To != ""; !route.Internal && !isRedirect {
			port := strconv.Itoa(int(RoutePort(route, spec, r))) + "/tcp"
			out = append(out, Entrance{Name: "route " + route.Host + route.Path, Port: port, IsRoute: true})
		}
	}
	return out
}

// MayOpenLate reports whether a closed port is more likely a slow start than a mistake: an image of the task exposes it
// or it has worked before, and the task does not listen on it at a wrong address.
func MayOpenLate(port string, before *state.Baseline, r *state.Report) bool {
	s := r.Sockets
	if s == nil || slices.Contains(s.Open, port) || slices.Contains(s.Loopback, port) || slices.Contains(s.IPv6Only, port) {
		return false
	}
	for _, container := range state.Keys(r.Exposed) {
		if slices.Contains(r.Exposed[container], port) {
			return true
		}
	}
	return before != nil && slices.Contains(before.Open, port)
}

// RoutePort returns the port of a task to which a route leads.
func RoutePort(route *manifest.Route, spec *manifest.Service, r *state.Report) uint16 {
	if !route.ImagePort {
		return route.Port
	}
	var ports []uint16
	for _, text := range r.Exposed[spec.Main().Name] {
		if port, err := strconv.ParseUint(strings.TrimSuffix(text, "/tcp"), 10, 16); err == nil {
			ports = append(ports, uint16(port))
		}
	}
	if len(ports) != 1 {
		return route.Port
	}
	return ports[0]
}

// MemoryKillsReason describes the processes that were killed in a task that still runs.
func MemoryKillsReason(spec *manifest.Service, r *state.Report) state.Reason {
	killed, limit := fmt.Sprintf("%d processes were", r.MemoryKills), ""
	if r.MemoryKills == 1 {
		killed = "1 process was"
	}
	if bytes := spec.Main().Resources.Memory; bytes > 0 && len(spec.Containers) == 1 {
		limit = fmt.Sprintf(" (limit %s)", bytes)
	}
	why := plan.Reasonf(catalog.TaskOOMKills, "%s killed for lack of memory%s", killed, limit).Advise("raise the memory limit")
	why.Cause.Summary = "out of memory"
	return why
}
