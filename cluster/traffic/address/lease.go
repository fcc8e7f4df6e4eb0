package address

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// takeTimeout is how long a node has to confirm a lease before another one is tried.
	takeTimeout = 5 * time.Second
	// The previous holder finishes its connections for this long. A provider needs more time to change a route.
	handoverTime       = 5 * time.Second
	routedHandoverTime = 30 * time.Second
)

// lease is a floating address with its assignment. Nodes are named by ID, and times are log times.
type lease struct {
	api.AddressSpec
	Holder string `json:"holder,omitempty"`
	// Epoch identifies the assignment. It is derived from the Raft index, so it never repeats.
	Epoch    uint64    `json:"epoch,omitempty"`
	Assigned time.Time `json:"assigned,omitzero"`
	Taken    time.Time `json:"taken,omitzero"` // when the holder confirmed
	// Previous still has the address during a planned handover.
	Previous string `json:"previous,omitempty"`
	// Successor probes the address, and is next in line. Its stored name is a released one, and unrelated to the
	// standby copies of volumes. Lost failed as a holder, and is last.
	Successor string `json:"standby,omitempty"`
	Lost      string `json:"lost,omitempty"`
	// WasHeld is set once a node has found the address unused and taken it.
	WasHeld bool `json:"wasHeld,omitzero"`
}

// report is what a node states about one address.
type report struct {
	Own      string `json:"own,omitempty"`      // its own address on the link
	Error    string `json:"error,omitempty"`    // why it cannot hold the address
	Conflict string `json:"conflict,omitempty"` // hardware address of another machine that answers
	Held     uint64 `json:"held,omitempty"`     // epoch in which it holds the address
	Silent   uint64 `json:"silent,omitempty"`   // epoch in which neither the address nor the holder's agent answers
}

type rank int

const (
	unusable rank = iota
	usable        // better than no holder, although it is draining or has a fault
	ready
)

type candidate struct {
	report
	rank rank
}

func reportOf(v *state.View, node, addr string) (report, bool) {
	e, _ := reports.OnNode(node).Get(v, singleton)
	r, ok := e.Value[addr]
	return r, ok
}

func candidatesOf(v *state.View, addr string) map[string]candidate {
	nodes := map[string]candidate{}
	for id := range v.Nodes.All() {
		r, hasReported := reportOf(v, id, addr)
		c := candidate{report: r}
		switch {
		case !hasReported || r.Error != "":
		case IsReady(v, id):
			c.rank = ready
		case isReachable(v, id):
			c.rank = usable
		}
		nodes[id] = c
	}
	return nodes
}

func (l lease) handoverTime() time.Duration {
	if l.Routed {
		return routedHandoverTime
	}
	return handoverTime
}

// assign gives the lease to another node. In a planned handover, the node that has the address keeps it for a while.
func (l lease) assign(to string, isPlanned bool, now time.Time, index uint64) lease {
	switch {
	case !isPlanned:
		l.Lost = l.Holder
		if !l.Taken.IsZero() {
			l.Previous = ""
		}
	case !l.Taken.IsZero():
		l.Previous = l.Holder
	}
	if l.Previous == to {
		l.Previous = ""
	}
	l.Holder, l.Successor, l.Epoch, l.Assigned, l.Taken = to, "", index+1, now, time.Time{}
	return l
}

// successor returns the best node other than the holder, or "". Among equals it prefers the one after the holder, so
// repeated failures try every node.
func (l lease) successor(nodes map[string]candidate) string {
	ids := state.Keys(nodes)
	at, _ := slices.BinarySearch(ids, l.Holder)
	best := ""
	for _, id := range slices.Concat(ids[at:], ids[:at]) {
		c := nodes[id]
		isBetter := c.rank > nodes[best].rank || c.rank == nodes[best].rank && best == l.Lost
		if id != l.Holder && c.rank != unusable && isBetter {
			best = id
		}
	}
	return best
}

// advance returns the next state of a lease. An address never moves back by itself, and stays with a failed holder
// if no other node can take it.
func (l lease) advance(nodes map[string]candidate, now time.Time, index uint64) lease {
	holder, next := nodes[l.Holder], l.successor(nodes)
	if l.Taken.IsZero() && l.Holder != "" && holder.Held == l.Epoch {
		l.Taken, l.WasHeld = now, true
	}
	if !l.Taken.IsZero() && now.Sub(l.Taken) >= l.handoverTime() {
		l.Previous = ""
	}
	isSilent := l.Successor != "" && nodes[l.Successor].Silent == l.Epoch
	isLate := l.Taken.IsZero() && holder.Conflict == "" && now.Sub(l.Assigned) >= takeTimeout
	switch {
	case next == "":
	case holder.rank == unusable || isSilent || isLate:
		l = l.assign(next, false, now, index)
	case nodes[next].rank > holder.rank && l.Previous == "" && (next != l.Lost || now.Sub(l.Assigned) >= takeTimeout):
		l = l.assign(next, true, now, index)
	}
	l.Successor = l.successor(nodes)
	return l
}

// runLeases is the controller that assigns the addresses.
func (s *service) runLeases(ctx context.Context, leader control.Leader) error {
	work := periodic.OnChange("address-leases", leader)
	return work.Run(ctx, func(ctx context.Context, v *state.View) (delay time.Duration, _ error) {
		now := leader.Now()
		for addr, e := range leases.All(v) {
			next := e.Value.advance(candidatesOf(v, addr), now.Log, v.Index)
			if next.Taken.IsZero() || next.Previous != "" || next.Lost != "" {
				delay = tick
			}
			if slices.Equal(manifest.Canonical(next), manifest.Canonical(e.Value)) {
				continue
			}
			changes := state.Item{leases.Put(addr, e.Version, next)}
			if !next.Taken.IsZero() && e.Value.Taken.IsZero() {
				message := fmt.Sprintf("%s holds floating address %s", v.NodeName(next.Holder), addr)
				changes = append(changes, state.Set(state.EventKey(leader.Now().Log, 0), state.Event{
					Time: now.Wall.UTC(), Kind: "address", Actor: "leader",
					Reason: state.Reason{ID: ReasonMoved, Message: message},
				}))
			}
			if err := commit(ctx, leader, changes...); err != nil && !errors.Is(err, control.ErrConflict) {
				return 0, fmt.Errorf("assign %s to %s: %w", addr, cmp.Or(next.Holder, "no node"), err)
			}
		}
		return delay, nil
	})
}
