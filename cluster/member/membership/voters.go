package membership

import (
	"cmp"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// joinGrace is how long the first promotion of voters waits for a joining node to receive the log.
const joinGrace = 10 * time.Second

// replicationGrace is how long a voter may fail to replicate, for example while restarting, before
// it is replaced.
const replicationGrace = 10 * time.Second

// maxVoters limits the voters. More would slow down commits for little gain in fault tolerance.
const maxVoters = 5

// configChange is one change of the Raft configuration.
type configChange struct {
	put    store.Server // member to add or update
	remove string       // ID of the member to remove
	later  bool         // check again soon: a node is joining or not replicating
}

// nextConfigChange returns the next step that aligns the Raft configuration with the node table, or
// false if none is due. Every node is a Raft member. Raft allows each address once, so a stale
// non-voter is removed to free its address, and a gone node whose address was reused is not added.
// The first server stays the only voter until concurrently joining nodes have the log; otherwise
// every commit would wait for their catch-up. unreached comes from [store.Store.Unreached].
func nextConfigChange(
	v *state.View, members []store.Server, unreached map[string]time.Duration, self string, now time.Time,
) (configChange, bool) {
	at := map[string]store.Server{}
	for _, m := range members {
		if _, known := v.Nodes.Get(m.ID); !known {
			return configChange{remove: m.ID}, true
		}
		at[m.ID] = m
	}
	if own, _ := v.Nodes.Get(self); own.Value.Port == "" {
		return configChange{}, false // the leader has not registered its address yet
	}
	alive := map[string]bool{} // by address
	for _, e := range v.Nodes.All() {
		alive[e.Value.Port] = alive[e.Value.Port] || e.Value.Gone == nil
	}
	left := "" // member whose address now belongs to another node
	for id, e := range v.Nodes.All() {
		m, member := at[id]
		isCurrent := member && m.Address == e.Value.Port
		isSuperseded := e.Value.Gone != nil && alive[e.Value.Port]
		if e.Value.Port == "" || isCurrent || isSuperseded {
			continue
		}
		i := slices.IndexFunc(members, func(o store.Server) bool { return o.ID != id && o.Address == e.Value.Port })
		if i < 0 { // Raft addresses must be unique
			return configChange{put: store.Server{ID: id, Address: e.Value.Port, Voter: m.Voter}}, true
		}
		occupant, _ := v.Nodes.Get(members[i].ID)
		hasMoved := occupant.Value.Port != e.Value.Port
		isReplaced := occupant.Value.Gone != nil && e.Value.Gone == nil
		if !members[i].Voter && (hasMoved || isReplaced) {
			left = members[i].ID
		}
	}
	if left != "" {
		return configChange{remove: left}, true
	}
	want := selectVoters(v, members, unreached, self)
	if len(want) > 1 && !slices.ContainsFunc(members, func(m store.Server) bool { return m.Voter && m.ID != self }) {
		for _, e := range v.Nodes.All() {
			if e.Value.Joining() && e.Value.Gone == nil && now.Before(e.At.Add(joinGrace)) {
				return configChange{later: true}, false
			}
		}
	}
	for _, voter := range []bool{true, false} { // promote before demoting
		for _, m := range members {
			if now := slices.Contains(want, m.ID); now == voter && m.Voter != voter {
				m.Voter = voter
				return configChange{put: m}, true
			}
		}
	}
	for _, m := range members {
		e, _ := v.Nodes.Get(m.ID)
		if e.Value.Role != state.RoleWorker && e.Value.Gone == nil && !isReplicating(m.ID, unreached) {
			return configChange{later: true}, false
		}
	}
	return configChange{}, false
}

// isReplicating reports whether a server accepts log entries. A live server may not, because of a
// full disk, a wrong clock or a firewall.
func isReplicating(id string, unreached map[string]time.Duration) bool {
	_, refuses := unreached[id]
	return !refuses
}

// selectVoters returns an odd number of servers, at most maxVoters. A server is promoted only if it
// is alive, registered and replicating. A failed voter keeps its vote until such a server can
// replace it.
func selectVoters(v *state.View, members []store.Server, unreached map[string]time.Duration, self string) []string {
	type candidate struct {
		id   string
		rank int
	}
	var list []candidate
	for _, m := range members {
		e, _ := v.Nodes.Get(m.ID)
		n := e.Value
		isAlive := n.Gone == nil && (!n.Joining() || m.ID == self)
		switch {
		case n.Role == state.RoleWorker:
		case m.ID == self:
			list = append(list, candidate{m.ID, 0})
		case m.Voter && isAlive && unreached[m.ID] < replicationGrace:
			list = append(list, candidate{m.ID, 1})
		case !m.Voter && isAlive && isReplicating(m.ID, unreached):
			list = append(list, candidate{m.ID, 2})
		case m.Voter:
			list = append(list, candidate{m.ID, 3})
		}
	}
	slices.SortStableFunc(list, func(a, b candidate) int { return cmp.Compare(a.rank, b.rank) })
	n := min(len(list), maxVoters)
	if n%2 == 0 {
		n--
	}
	var out []string
	for _, c := range list[:max(n, 0)] {
		out = append(out, c.id)
	}
	return out
}
