package manifest

import (
	"cmp"
	"slices"
)

// This file defines what it means that gitops.yaml lists a stack for a node. Any listed stack is placed on its node.
// A listed Compose stack is also isolated there, as under Docker, and that node is called its machine.

// CanSee reports whether a task of one machine can see a task of another. It is the only owner of this question. Each
// machine is a result of [Service.Machine]: a node name, or "" for a task that belongs to the whole cluster.
//
// A listed task sees the stacks of its own node and the unlisted ones. An unlisted task sees all. On an overlay
// network, everyone sees everyone. The answer is symmetric, so it holds for replies too.
//
//   - For names and packets, the tasks must also share a network, and OverlayNetworks of the view gives isOverlay.
//   - For the Docker socket, isOverlay is false.
//   - For a published port, from is the name of the node on which it would open, and isOverlay is false. Two services
//     compete for a port if they can see each other.
func CanSee(from, to string, isOverlay bool) bool {
	return isOverlay || from == "" || to == "" || from == to
}

// Machine returns the name of the node on which the service is isolated as under Docker. It returns "" if the service
// is unlisted, or only placed on its node.
func (s *Service) Machine() string { return machineOf(s.Node, s.ClusterWide) }

// Machine returns the [Service.Machine] of the stack's services.
func (s *Stack) Machine() string { return machineOf(s.Node, s.ClusterWide) }

func machineOf(node string, isClusterWide bool) string {
	if isClusterWide {
		return ""
	}
	return node
}

// MayRunOn reports whether the service is unlisted, or listed for the node of this name. Its constraints apply too.
func (s *Service) MayRunOn(nodeName string) bool { return s.Node == "" || s.Node == nodeName }

// Allows reports whether the service, which has the given constraints, may run on a node. One outside the pool must be
// selected by its name or by a label that an admin has given it.
func (s *Service) Allows(nodeName string, f *Facts, constraints []Constraint) bool {
	selects := func(c Constraint) bool {
		return !c.negated && (c.attr == nodeID || c.attr == nodeHostname || c.attr == nodeLabel)
	}
	isOffered := !f.OutsidePool || s.Node != "" || slices.ContainsFunc(constraints, selects)
	return isOffered && s.MayRunOn(nodeName) && Unmet(constraints, f) == nil
}

// IsConstrained reports whether a listing or a constraint limits the nodes of the service.
func (s *Service) IsConstrained() bool { return s.Node != "" || len(s.Placement.Constraints) > 0 }

// ProjectName returns the name of the stack as Docker Compose knows it.
func (s *Stack) ProjectName() string { return cmp.Or(s.Project, s.Name) }

// ListFor lists the stack for a node, and copies that and the stack's other listing fields to its services.
func (s *Stack) ListFor(nodeName string) {
	s.Node = nodeName
	for i := range s.Services {
		service := &s.Services[i]
		service.Node = s.Node
		service.ClusterWide = s.ClusterWide
		service.Project = s.Project
	}
}
