package decide

import (
	"hash/fnv"
	"maps"

	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Unspecified host ports are allocated from this range, as in Swarm.
const (
	firstPort = 30000
	lastPort  = 32767
)

// hostPorts allocates a host port for each port that specifies none, keeping earlier allocations.
func (s *stackRun) hostPorts(have map[string]uint16, target *manifest.Service) map[string]uint16 {
	var out map[string]uint16
	for _, p := range target.Ports {
		if p.Published != 0 {
			continue
		}
		name := converge.PortName(p)
		if out == nil {
			out = map[string]uint16{}
		}
		if out[name] = have[name]; out[name] == 0 {
			out[name] = s.freePort()
			s.ports[out[name]] = true
		}
	}
	return out
}

// freePort returns the lowest unused port of the range, or 0.
func (d *decision) freePort() uint16 {
	used := d.ix.serviceIndex().ports
	for p := uint16(firstPort); p <= lastPort; p++ {
		if used[p] == 0 && !d.ports[p] {
			return p
		}
	}
	return 0
}

// hasMovablePorts reports whether a service belongs to a preview and has assigned ports.
func (s *stackRun) hasMovablePorts(assigned map[string]uint16) bool {
	_, isPreview := state.ParentSource(s.next.Source)
	return isPreview && len(assigned) > 0
}

// retainedPorts returns the assigned ports that a service may keep. A preview gives up those that another service asks for.
func (s *stackRun) retainedPorts(assigned map[string]uint16) map[string]uint16 {
	if !s.hasMovablePorts(assigned) {
		return assigned
	}
	kept, users := maps.Clone(assigned), s.ix.serviceIndex().ports
	maps.DeleteFunc(kept, func(_ string, port uint16) bool { return users[port] > 1 })
	return kept
}

// Dynamic ports come from this range, below that of unspecified published ports.
const (
	firstDynamicPort = 20000
	dynamicPorts     = 10000
)

type nodePort struct {
	node string
	port uint16
}

// allocateTaskPorts gives a new task its dynamic ports. ok is false if its node has too few. The search begins at a
// hash of the task's ID, so that a successor avoids the number of a stale client or of another program.
func (d *decision) allocateTaskPorts(id, node string, spec *manifest.Service) (ports map[string]uint16, ok bool) {
	if len(spec.DynamicPorts) == 0 {
		return nil, true
	}
	if d.taskPorts == nil {
		d.taskPorts = map[nodePort]bool{}
		for _, t := range d.v.Tasks.All() {
			if of, known := d.spec(t.Value.Spec); known && len(t.Value.Ports) > 0 {
				for _, p := range of.DynamicPorts {
					d.taskPorts[nodePort{t.Value.Node, t.Value.Ports[p.Name]}] = true
				}
			}
		}
	}
	ports, published := map[string]uint16{}, d.ix.serviceIndex().ports
	hash := fnv.New32a()
	hash.Write([]byte(id))
	start := int(hash.Sum32() % dynamicPorts)
	for i := 0; i < dynamicPorts && len(ports) < len(spec.DynamicPorts); i++ {
		at := nodePort{node, uint16(firstDynamicPort + (start+i)%dynamicPorts)}
		if !d.taskPorts[at] && published[at.port] == 0 {
			ports[spec.DynamicPorts[len(ports)].Name], d.taskPorts[at] = at.port, true
		}
	}
	return ports, len(ports) == len(spec.DynamicPorts)
}
