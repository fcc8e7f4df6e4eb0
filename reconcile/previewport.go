package reconcile

import (
	"maps"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file moves the assigned port of a preview when another service asks for that number.

// hasMovablePorts reports whether a service belongs to a preview and has assigned ports.
func (s *stackRun) hasMovablePorts(assigned map[string]uint16) bool {
	_, isPreview := state.ParentSource(s.next.Source)
	return isPreview && len(assigned) > 0
}

// retainedPorts returns the assigned ports that a service may keep.
func (s *stackRun) retainedPorts(assigned map[string]uint16) map[string]uint16 {
	if !s.hasMovablePorts(assigned) {
		return assigned
	}
	kept, users := maps.Clone(assigned), s.index().serviceIndex().ports
	maps.DeleteFunc(kept, func(_ string, port uint16) bool { return users[port] > 1 })
	return kept
}
