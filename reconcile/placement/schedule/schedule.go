// Package schedule chooses the node for a task and explains each refusal.
//
// The caller puts the nodes on a [Board], the scheduler state, and records the existing tasks with
// [Board.Take] and [Board.ReserveLeaving]. [Board.Place] answers a placement request, an [Ask], with a node
// or with the reasons why none fits. [Board.Evict] finds lower-priority tasks to preempt, and
// [Board.Better] finds a node that improves the balance.
//
// A Board can be kept while tasks come and go: its answers depend only on its content, not on the
// order of the changes. Changes between [Board.Try] and [Board.Undo] are temporary.
//
// All requests use the filters in filter.go. The nodes that pass are ranked by fewest recent
// failures of the service, each spread preference in order, fewest tasks of the service, fewest
// tasks in total (or most reserved resources if the service packs), presence of the image, and node
// ID. Availability, constraints, spread preferences and max_replicas_per_node have the same meaning
// as in Swarm. A plain service gets a secondary worker only if no other node fits.
//
// Consecutive requests for one service are fastest. Static filters run once for all services with
// the same constraints and platforms, and nodes are kept in bit sets by load, so a request examines
// few nodes.
package schedule

import (
	"fmt"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Availability determines whether a node accepts and keeps tasks.
type Availability string

// The availabilities of a node. The first three are those of Swarm.
const (
	Active Availability = ""
	Paused Availability = "is paused"
	Drains Availability = "drains"
	Gone   Availability = "is gone"
	Stuck  Availability = "stuck" // cannot receive or start new tasks
)

// Keeps reports whether the node keeps its tasks but accepts no new ones.
func (a Availability) Keeps() bool { return a == Paused || a == Stuck }

// describe completes a sentence that starts with the node's name.
func (a Availability) describe() string {
	switch a {
	case Drains:
		return "is drained"
	case Gone:
		return "is unreachable"
	case Stuck:
		return "cannot start new tasks"
	}
	return string(a)
}

// Node describes a node and its total capacity.
type Node struct {
	manifest.Facts
	Name         string // display name; empty means the host name
	Availability Availability
	CPU          manifest.CPU
	Memory       manifest.Bytes
	Generic      map[string]int64 // countable resources, by kind
	Images       []string         // references of the images on the node
	// Barred has the stacks whose source may not use the node. It is like a paused node for them.
	Barred map[string]bool
	// Secondary makes the node the last choice for a plain service.
	Secondary bool
}

// Ask is a request to place one task.
type Ask struct {
	Service string // stack/service
	Spec    *manifest.Service
	// Platforms lists the os/arch pairs that the service's images support. Empty means any.
	Platforms []string
	Home      string // node that holds the slot's local data; empty = none
	Node      string // the only candidate, for a global service; empty means all nodes
	// Stays is set if the task replaces one on its Home or Node, which a paused node allows.
	Stays bool
	// Instead lists tasks that stop before this one starts. Their resources count as free.
	Instead []Held
	// ReusesRoom lets the task have the reservations of a running one in Instead, on its Home or Node. That node may
	// seem overfull, because it counts both tasks of every other slot that is being replaced.
	ReusesRoom bool
	// MayOvercommit lets a task that has only one possible node go without room for its CPU and memory reservations.
	MayOvercommit bool
	// Beside lists tasks that keep running until this one is ready.
	Beside []Held
	// Claimed lists, for services that this one avoids, the nodes that they need even while they have no task there.
	Claimed map[string][]string
	// Donors lists the services whose host ports count as free.
	Donors []string
	// Handovers has the old and the new spec of each other slot whose new task starts only after the old one has stopped.
	// Such a pair counts once toward the quota.
	Handovers [][2]*manifest.Service

	overcommits    bool // the second try of MayOvercommit
	wasPlain       bool // see Narrow
	skipsSecondary bool // the first try for a plain service
}

// Narrow replaces the spec by one with constraints that the user has not written, so a plain service stays plain.
func (a *Ask) Narrow(spec *manifest.Service) {
	a.wasPlain = a.isPlain()
	a.Spec = spec
}

func (a *Ask) isPlain() bool { return a.wasPlain || state.IsPlain(a.Spec) }

// Held is an existing task on a node.
type Held struct {
	Node    string
	Spec    *manifest.Service
	Leaving bool // it was counted by [Board.ReserveLeaving], not by [Board.Take]
}

// Placement is the answer to an Ask: a node, or a refusal.
type Placement struct {
	Node    string
	Refusal string // a sentence; empty when Node is set
	// Crowded is set if the task would fit without the tasks in Beside. Refusal then includes a hint.
	Crowded bool
	// OverQuota is set if the quota of the stack refuses the task, so that no further node would help.
	OverQuota bool
}

// PortKey names a host port: protocol, address where one is given, number.
func PortKey(p manifest.Port) string {
	if p.HostIP != "" && p.HostIP != "0.0.0.0" {
		return fmt.Sprintf("%s/%s:%d", p.Proto(), p.HostIP, p.Published)
	}
	return fmt.Sprintf("%s/%d", p.Proto(), p.Published)
}
