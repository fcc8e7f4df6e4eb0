package state

import "time"

// BootGrace is how long after a boot the programs of a node may fail because others are still starting.
const BootGrace = 2 * time.Minute

// HasJustBooted reports whether a log time is within [BootGrace] of the node's boot.
func (n *Node) HasJustBooted(now time.Time) bool {
	return !n.Booted.IsZero() && now.Before(n.Booted.Add(BootGrace))
}
