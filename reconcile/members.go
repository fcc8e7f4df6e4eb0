package reconcile

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

// This file turns what gossip says of nodes, and what people do, into what the log says of them. What follows for tasks is in gone.go.
//
// Gossip observes and may be wrong; the log decides. A node that gossip holds for gone is Gone in the log, and what it ran is replaced, until gossip hears it again. Two
// things are not taken for a node's death. An agent that said goodbye is restarted or upgraded, and its containers run on: it has LeftGrace to come back. So has one that
// may have said it before the leader's agent was there to hear it, as when all are restarted or all machines boot. And when many nodes go at once, it is the network that failed, or this part of the
// cluster that is cut off, and not they: then nothing is replaced until a person says so.
//
// A node that gossip hears may still not get the log, which goes by TCP and by certificates. It would never start a new task: it counts as stuck.

// Presence is what gossip says of a node.
type Presence string

// The presences. One that is suspected may be either: it changes nothing by itself.
const (
	PresenceAlive     Presence = "alive"
	PresenceSuspected Presence = "suspected"
	PresenceGone      Presence = "gone"
	PresenceLeft      Presence = "left"    // it said goodbye
	PresenceUnheard   Presence = "unheard" // it is gone, and was never heard by the leader's agent, which started after it went
)

// Sighting is what gossip says of a node to the leader, which says of itself that it is alive.
type Sighting struct {
	Node        string
	Incarnation uint64 // of its agent, that this is about
	Presence    Presence
	For         time.Duration // since when that is so, on the clock of who saw it
	Unreached   time.Duration // for how long the leader has not got the log there; 0 = it reaches the node
}

const (
	// LeftGrace is how long an agent that said goodbye may stay away before its node counts as gone. A package upgrade with a restart of the service takes some seconds on
	// a fast machine and half a minute on a small one; a reboot takes longer, and then the tasks are down and worth moving.
	LeftGrace = time.Minute
	// reachGrace is how long a node that is heard may be without the log before it counts as stuck. An agent that has just started has it within a second or two.
	reachGrace = 10 * time.Second
	// Nodes that go within massWindow, at least massLeast and more than one in massShare of all, go for a common reason.
	massWindow = 30 * time.Second
	massLeast  = 2
	massShare  = 5
	// hesitation is how long a node that is gone may wait for the verdict on others that are suspected, where they are enough to make it one of many: when a switch fails,
	// its nodes are not found out at the same moment.
	hesitation = time.Second
)

// Reasons that are given for nodes.
const (
	ReasonGone      = "node.gone"
	ReasonHeld      = "node.held"
	ReasonReturned  = "node.returned"
	ReasonUnreached = "node.unreached"
)

// unreached is why a node is stuck that the leader hears and can't get the log to. The node takes that back itself, as soon as it reads it.
const unreached = "the log does not reach it, though it is heard: is its clock right, does a firewall let the servers through to its port, and does its disk write?"

// many says whether so many nodes of all went for a common reason.
func many(n, all int) bool { return n >= massLeast && n*massShare > all }

// Observe says what the log has to say of nodes after what gossip says of them now: who is gone, who is back. wake is when time alone changes that; zero = never. There is
// one sighting for a node at most; of a node without one nothing is known, and nothing changes. What was seen of an earlier run of an agent than the log knows is old, and
// passed over, and so are nodes that are not in the cluster.
func Observe(v *state.View, seen []Sighting, now Now) (plan Plan, wake time.Time) {
	later := func(d time.Duration) {
		if at := now.Log.Add(d); wake.IsZero() || at.Before(wake) {
			wake = at
		}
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
			if s.Presence == PresenceAlive && s.Incarnation >= was.Incarnation {
				back[s.Node] = true
				e.Value.Gone, e.Value.Incarnation = nil, s.Incarnation
				plan.node(ActReturn, s.Node, e, state.Reason{ID: ReasonReturned, Message: fmt.Sprintf("%s is back after %s", nodeName(v, s.Node), now.Log.Sub(was.Since).Round(time.Second))})
			}
		case (s.Presence == PresenceLeft || s.Presence == PresenceUnheard) && s.For < LeftGrace:
			later(LeftGrace - s.For)
		case s.Presence == PresenceGone, s.Presence == PresenceLeft, s.Presence == PresenceUnheard:
			went = append(went, s)
		case s.Presence == PresenceSuspected:
			suspected++
		case s.Unreached > 0 && e.Value.Stuck == "" && !e.Value.Joining():
			if wait := reachGrace - min(s.For, s.Unreached); wait > 0 {
				later(wait)
				continue
			}
			e.Value.Stuck = unreached
			plan.node(ActStuck, s.Node, e, state.Reason{ID: ReasonUnreached, Message: nodeName(v, s.Node) + " gets no new tasks: " + StuckMessage(e.Value.Stuck)})
		}
	}
	var lately []string // those that the log knows to be gone
	for id, e := range v.Nodes.All() {
		if g := e.Value.Gone; g != nil && !back[id] && now.Log.Before(g.Since.Add(massWindow)) {
			lately = append(lately, id)
		}
	}
	all := v.Nodes.Len()
	held := many(len(lately)+len(went), all)
	if !held && many(len(lately)+len(went)+suspected, all) {
		went = slices.DeleteFunc(went, func(s Sighting) bool {
			if s.For < hesitation {
				later(hesitation - s.For)
			}
			return s.For < hesitation
		})
	}
	for _, s := range went {
		e, _ := v.Nodes.Get(s.Node)
		e.Value.Gone = &state.Gone{Since: now.Log, Incarnation: s.Incarnation, Held: held}
		why := state.Reason{ID: ReasonGone, Message: fmt.Sprintf("%s is unreachable", nodeName(v, s.Node))}
		if s.Presence == PresenceLeft {
			why.Message = fmt.Sprintf("the agent on %s was stopped and did not return within %s", nodeName(v, s.Node), LeftGrace)
		}
		plan.node(ActGone, s.Node, e, hold(v, s.Node, held, why))
	}
	if held && len(went) > 0 {
		for _, id := range lately {
			e, _ := v.Nodes.Get(id)
			if g := *e.Value.Gone; !g.Held && !g.Confirmed {
				g.Held = true
				e.Value.Gone = &g
				plan.node(ActGone, id, e, hold(v, id, true, state.Reason{ID: ReasonGone, Message: nodeName(v, id) + " is also unreachable"}))
			}
		}
	}
	return plan, wake
}

// hold adds to why a node is gone that it went with others, where it did.
func hold(v *state.View, id string, held bool, why state.Reason) state.Reason {
	if !held {
		return why
	}
	return state.Reason{ID: ReasonHeld, Message: fmt.Sprintf("%s. Several nodes failed at once, so their tasks are not rescheduled: bring them back, or run `gitopsctl node confirm-gone %s` if the node is down",
		why.Message, nodeName(v, id))}
}

// node adds the change of a node to a plan.
func (p *Plan) node(what Action, id string, e state.Entry[state.Node], why state.Reason) {
	p.Items = append(p.Items, state.Item{state.Put(id, e.Version, e.Value)})
	p.Steps = append(p.Steps, Step{Action: what, Cause: CauseHeal, Node: id, Reason: why})
}

// nodeName is what people call a node, and its id where the log does not know it any more.
func nodeName(v *state.View, id string) string {
	e, _ := v.Nodes.Get(id)
	r, _ := v.Removed.Get(id)
	return cmp.Or(e.Value.Name, r.Value.Name, id)
}

// ConfirmGone is what changes when a person says that a node which went with many others is truly gone: what it ran is replaced. message tells what was done; no item means
// that there was nothing to do. The error says why that can't be said of the node.
func ConfirmGone(v *state.View, id string) (item state.Item, message string, err error) {
	e, known := v.Nodes.Get(id)
	switch {
	case !known:
		return nil, "", fmt.Errorf("node %s not found", id)
	case e.Value.Gone == nil:
		return nil, "", fmt.Errorf("%s is reachable: to move its tasks, run `gitopsctl node drain %s`", nodeName(v, id), nodeName(v, id))
	case !e.Value.Gone.Held:
		return nil, fmt.Sprintf("%s needs no confirmation: its tasks are already rescheduled where possible", nodeName(v, id)), nil
	}
	g := *e.Value.Gone
	g.Held, g.Confirmed = false, true
	e.Value.Gone = &g
	return state.Item{state.Put(id, e.Version, e.Value)}, fmt.Sprintf("%s is confirmed gone: its tasks will be rescheduled", nodeName(v, id)), nil
}

// removedFor is how long a removed node is remembered after its certificate ended. Certificates live shorter, so whatever copy of one turns up, it is refused by name.
const removedFor = 90 * 24 * time.Hour

// RemoveNode is what changes when a person takes a node out of the cluster. Its tasks count as lost, and are replaced where they can be; data on it stay recorded, so that
// the slots that have them wait until a person says `volume forget`. It is refused while the node has tasks, unless it is gone or forced: Swarm, too, refuses to remove a
// node that is not down without --force. One that was drained may go as it is.
func RemoveNode(v *state.View, id string, force bool, now Now) (item state.Item, message string, err error) {
	e, known := v.Nodes.Get(id)
	if !known {
		return nil, "", fmt.Errorf("node %s not found", id)
	}
	name := nodeName(v, id)
	if v.Nodes.Len() == 1 {
		return nil, "", fmt.Errorf("cannot remove %s: it is the only node of the cluster", name)
	}
	if why := leased(v, id, now); why != nil {
		return nil, "", why
	}
	runs := 0
	var data []string
	for task, t := range v.Tasks.All() {
		if r, _ := v.Reports.Get(task); t.Value.Node == id && t.Value.Desired != state.DesiredStop && !over(r.Value) {
			runs++
		}
	}
	for _, vol := range v.Volumes.All() {
		if vol.Value.Node == id && !vol.Value.Orphan {
			data = append(data, vol.Value.Name)
		}
	}
	if len(data) > 0 && !force {
		return nil, "", fmt.Errorf("%s holds local data (%s): copy it to another node and run `gitopsctl volume forget`, or use --force to remove the node anyway", name, listSome(data))
	}
	if runs > 0 && !force && e.Value.Gone == nil {
		return nil, "", fmt.Errorf("%s has %s: run `gitopsctl node drain %s` first, or use --force, which reschedules the tasks but leaves their containers running on the node",
			name, state.Count(runs, "task"), name)
	}
	out := state.Removed{Name: e.Value.Name, At: now.Wall.UTC(), Ends: now.Wall.UTC().Add(removedFor)}
	if c := e.Value.Certificate; c != nil {
		out.Ends = c.Ends.UTC().Add(removedFor)
	}
	was, _ := v.Removed.Get(id)
	message = fmt.Sprintf("%s is removed", name)
	if runs > 0 {
		message += fmt.Sprintf("; %s will be rescheduled", state.Count(runs, "task"))
	}
	if len(data) > 0 {
		message += fmt.Sprintf("; it still holds %s: tasks that need the data wait until you run `gitopsctl volume forget`", state.Count(len(data), "volume"))
	}
	return state.Item{state.Delete[state.Node](id, e.Version), state.Put(id, was.Version, out)}, message, nil
}

// StuckMessage returns the text to show for a [state.Node.Stuck] value.
func StuckMessage(stuck string) string {
	if stuck == unreached {
		return "the node answers gossip but does not replicate the Raft log: check its clock, firewall and disk"
	}
	return stuck
}
