package manifest

import "strings"

// This file holds what a task needs to behave as a Kubernetes pod does. All of it needs log format 6.

// Frontend is a DNS name of a service with its own port numbers, like a Kubernetes Service. Only ready tasks are
// behind it. Several services may have the same name, which then resolves to all of them.
type Frontend struct {
	Name  string         `json:"name"` // fully qualified
	Ports []FrontendPort `json:"ports,omitempty"`
	// Headless resolves the name to the tasks instead of the virtual IP, so ports are not translated. It has no
	// effect on a name in [Stack.ClusterIPs].
	Headless bool `json:"headless,omitzero"`
	NotReady bool `json:"notReady,omitzero"` // the name includes the tasks that are not ready
	Slot     int  `json:"slot,omitzero"`     // a headless name includes only this slot; 0 = all
}

// FrontendPort leads from a port of the virtual IP to a port of the tasks.
type FrontendPort struct {
	Name     string `json:"name,omitempty"`
	Port     uint16 `json:"port"`
	Target   uint16 `json:"target"`
	Protocol string `json:"protocol"` // tcp, udp or sctp
}

// The facts about a task that its node substitutes in a container with [Container.UsesFields].
const (
	FieldTaskIP   = "[[task.ip]]"
	FieldHostname = "[[task.hostname]]"
	FieldTaskID   = "[[task.id]]"
	FieldOrdinal  = "[[task.ordinal]]" // the slot, counted from 0
	FieldNodeIP   = "[[task.node-ip]]"
	FieldNodeName = "[[task.node-name]]"
	// FieldNodeCPU and FieldNodeMemory are the node's capacity, in cores and in bytes.
	FieldNodeCPU    = "[[task.node-cpu]]"
	FieldNodeMemory = "[[task.node-memory]]"
)

// HasFields reports whether a text refers to a fact about the task.
func HasFields(text string) bool { return strings.Contains(text, "[[task.") }
