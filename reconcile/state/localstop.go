package state

import "github.com/gitopsd/gitopsd/reconcile/catalog"

// LocalStops are the services that root has stopped on their own node. Each node names its records by service key.
const LocalStops Records[LocalStop] = "local-stop"

func init() { Declare(LocalStops) }

// LocalStop mirrors a mark on a node's disk, which keeps the tasks of a service from running there.
type LocalStop struct {
	Request string `json:"request"` // the ID of the operation
	Why     string `json:"why"`
	// IsEnded asks the node to remove the mark. It then deletes the record.
	IsEnded bool `json:"ended,omitempty"`
}

// LocalHold returns the hold that a local stop amounts to. It selects no task, because the node keeps those stopped.
// Only the node for which a stack is listed can stop it.
func (v *View) LocalHold(stack, service string) (Hold, bool) {
	e := v.Stacks.Ref(stack)
	if e == nil || v.ListedNode(&e.Value) == "" {
		return Hold{}, false
	}
	node := v.NodeNamed(v.ListedNode(&e.Value))
	stop, exists := LocalStops.OnNode(node).Get(v, ServiceKey(stack, service))
	if !exists || stop.Value.IsEnded {
		return Hold{}, false
	}
	return Hold{Reason: stop.Value.Reason(), Targets: []HoldTarget{{Service: service}}, sparesRunning: true}, true
}

// Reason returns why the service does not run.
func (s LocalStop) Reason() Reason { return Reason{ID: catalog.ServiceStopped, Message: s.Why} }
