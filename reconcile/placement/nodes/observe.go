package nodes

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/compat/sentence"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file turns gossip observations into node records. nodeloss.go in package reconcile has the effect on tasks.
//
// Gossip may be wrong, so only the log counts. A node that gossip declares dead is marked Gone
// until it is seen again, with two exceptions. An agent that left gracefully, or that this leader
// has never seen, gets [LeftGrace] to return, because its containers may still run. Meanwhile it is
// marked Unheard. If many nodes fail at once, the network is the likely cause, and their tasks are
// held until an operator confirms.
//
// A node can answer gossip and still not replicate the log, which needs TCP and certificates. It is
// marked Stuck.

// Presence is a node's liveness according to gossip.
type Presence string

// The presences. Suspicion alone changes nothing.
const (
	PresenceAlive     Presence = "alive"
	PresenceSuspected Presence = "suspected"
	PresenceGone      Presence = "gone"
	PresenceLeft      Presence = "left"    // left gracefully
	PresenceUnheard   Presence = "unheard" // not seen since the leader's agent started
)

// Sighting is the leader's liveness observation of one node, itself included.
type Sighting struct {
	Node        string
	Incarnation uint64 // of the observed agent
	Presence    Presence
	Format      int           // the newest log format that the agent reads, or 0 if unknown
	For         time.Duration // how long the presence has lasted
	Unreached   time.Duration // how long replication to the node has been failing
}

const (
	// LeftGrace is how long an agent that left gracefully may stay away. It covers a package
	// upgrade on a slow machine, but not a reboot, which stops the tasks.
	LeftGrace = time.Minute
	// A node is marked unheard after restartTime if its agent left, and after firstBeatTime if it was never seen.
	restartTime   = 10 * time.Second
	firstBeatTime = time.Second
	// reachGrace is how long replication to a live node may fail before the node is marked stuck.
	reachGrace = 10 * time.Second
	// A mass failure is the loss, within massFailureWindow, of at least massFailureMinimum nodes
	// and more than one in massFailureShare.
	massFailureWindow  = 30 * time.Second
	massFailureMinimum = 2
	massFailureShare   = 5
	// massFailureDelay postpones marking a node gone while enough others are suspected to make it a
	// mass failure. Gossip does not detect them all at once.
	massFailureDelay = time.Second
)

// Reasons that are given for nodes.
const (
	ReasonReturned = "node.returned"
)

// isMassFailure reports whether n lost nodes out of all suggest a common cause.
func isMassFailure(n, all int) bool { return n >= massFailureMinimum && n*massFailureShare > all }

// Observe plans the node changes that follow from the sightings, of which each node has at most
// one. It ignores unknown nodes and outdated incarnations. wake is when to call it again, or zero.
func Observe(v *state.View, seen []Sighting, now plan.Now) (p plan.Plan, wake time.Time) {
	later := func(d time.Duration) {
		wake = plan.Earlier(wake, now.Log.Add(d))
	}
	seen = slices.SortedFunc(slices.Values(seen), func(a, b Sighting) int { return cmp.Compare(a.Node, b.Node) })
	var went []Sighting
	back, suspected := map[string]bool{}, 0
	for _, s := range seen {
		e, known := v.Nodes.Get(s.Node)
		was := e.Value.Gone
		switch {
		case !known || s.Incarnation < e.Value.Incarnation:
		case was != nil:
			format := max(s.Format, e.Value.Format)                                      // a heartbeat can arrive before the metadata
			isLeftBehind := format > 0 && format < min(v.Format, state.OldestPeerFormat) // it has halted, and runs as in a partition
			if s.Presence == PresenceAlive && s.Incarnation >= was.Incarnation && !isLeftBehind {
				back[s.Node] = true
				e.Value.Gone, e.Value.Incarnation = nil, s.Incarnation
				addNodeChange(&p, plan.ActReturn, s.Node, e,
					plan.Reasonf(ReasonReturned, "%s is back after %s",
						v.NodeName(s.Node), now.Log.Sub(was.Since).Round(time.Second)))
			}
		case (s.Presence == PresenceLeft || s.Presence == PresenceUnheard) && s.For < LeftGrace:
			later(LeftGrace - s.For)
			wait := firstBeatTime - s.For
			if s.Presence == PresenceLeft {
				wait = restartTime - s.For
			}
			switch {
			case e.Value.Unheard || e.Value.Joining() || v.Format < state.UnheardFormat:
			case wait > 0:
				later(wait)
			default:
				setUnheard(&p, s.Node, e, true)
			}
		case s.Presence == PresenceGone, s.Presence == PresenceLeft, s.Presence == PresenceUnheard:
			went = append(went, s)
		case s.Presence == PresenceSuspected:
			suspected++
		case e.Value.Unheard:
			setUnheard(&p, s.Node, e, false)
		case s.Unreached > 0 && e.Value.Stuck == "" && !e.Value.Joining():
			if wait := reachGrace - min(s.For, s.Unreached); wait > 0 {
				later(wait)
				continue
			}
			e.Value.Stuck, e.Value.StuckCause = sentence.NotReplicating, state.CauseNotReplicating // the node clears it
			addNodeChange(&p, plan.ActStuck, s.Node, e, state.Reason{
				ID:      catalog.NodeUnreached,
				Message: v.NodeName(s.Node) + " gets no new tasks: " + StuckMessage(e.Value.Stuck),
			})
		}
	}
	var lately []string // nodes that were recently marked gone
	for id, e := range v.Nodes.All() {
		if g := e.Value.Gone; g != nil && !back[id] && now.Log.Before(g.Since.Add(massFailureWindow)) {
			lately = append(lately, id)
		}
	}
	all := v.Nodes.Len()
	held := isMassFailure(len(lately)+len(went), all)
	if !held && isMassFailure(len(lately)+len(went)+suspected, all) {
		went = slices.DeleteFunc(went, func(s Sighting) bool {
			if s.For < massFailureDelay {
				later(massFailureDelay - s.For)
			}
			return s.For < massFailureDelay
		})
	}
	for _, s := range went {
		e, _ := v.Nodes.Get(s.Node)
		e.Value.Gone = &state.Gone{Since: now.Log, Incarnation: s.Incarnation, Held: held}
		e.Value.Unheard = false
		why := plan.Reasonf(catalog.NodeGone, "%s is unreachable", v.NodeName(s.Node))
		if s.Presence == PresenceLeft {
			why.Message = fmt.Sprintf("the agent on %s was stopped and did not return within %s",
				v.NodeName(s.Node), LeftGrace)
		}
		addNodeChange(&p, plan.ActGone, s.Node, e, withHoldNotice(v, s.Node, held, why))
	}
	if held && len(went) > 0 {
		for _, id := range lately {
			e, _ := v.Nodes.Get(id)
			if g := *e.Value.Gone; !g.Held && !g.Confirmed {
				g.Held = true
				e.Value.Gone = &g
				addNodeChange(&p, plan.ActGone, id, e, withHoldNotice(v, id, true, state.Reason{
					ID:      catalog.NodeGone,
					Message: v.NodeName(id) + " is also unreachable",
				}))
			}
		}
	}
	return p, wake
}

// withHoldNotice adds the mass failure and its remedy to the reason of a held node.
func withHoldNotice(v *state.View, id string, held bool, why state.Reason) state.Reason {
	if !held {
		return why
	}
	return plan.Reasonf(catalog.NodeHeld,
		"%s. Several nodes failed at once, so their tasks are not rescheduled: bring them back, "+
			"or run `gitopsctl node confirm-gone %s` if the node is down",
		why.Message, v.NodeName(id))
}

// setUnheard adds a change without an event, because the node's loss or return has one if it matters.
func setUnheard(p *plan.Plan, id string, e state.Entry[state.Node], isUnheard bool) {
	e.Value.Unheard = isUnheard
	p.Items = append(p.Items, state.Item{state.Put(id, e.Version, e.Value)})
}

// addNodeChange adds the change of a node to a plan.
func addNodeChange(p *plan.Plan, what plan.Action, id string, e state.Entry[state.Node], why state.Reason) {
	p.Items = append(p.Items, state.Item{state.Put(id, e.Version, e.Value)})
	p.Steps = append(p.Steps, plan.Step{Action: what, Cause: plan.CauseHeal, Node: id, Reason: why})
}
