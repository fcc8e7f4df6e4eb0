package reconcile

import (
	"hash/fnv"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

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
	ports, published := map[string]uint16{}, d.index().serviceIndex().ports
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
