package membership

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// members are the nodes of a cluster and what raft has of them, as text: "a" is the node that leads, "+" a vote, "w" a worker, "!" gone, "?" has not told of itself yet,
// "-" not in raft, "x" in raft only.
func members(t interface{ Fatal(...any) }, text string) (*state.View, []store.Server) {
	s := state.New()
	var list []store.Server
	for _, word := range strings.Fields(text) {
		id := word[:1]
		n := state.Node{Name: id, Port: id + ":7440", Role: state.RoleServer, Incarnation: 1}
		if strings.Contains(word, "w") {
			n.Role = state.RoleWorker
		}
		if strings.Contains(word, "!") {
			n.Gone = &state.Gone{}
		}
		if strings.Contains(word, "?") {
			n.Incarnation = 0
		}
		if !strings.Contains(word, "x") {
			if _, err := s.Try(n.Booted, []state.Item{{state.Put(id, 0, n)}}); err != nil {
				t.Fatal(err)
			}
		}
		if !strings.Contains(word, "-") {
			list = append(list, store.Server{ID: id, Address: n.Port, Voter: strings.Contains(word, "+")})
		}
	}
	return s.View(), list
}

// unreached are the servers of such a text that don't take the log: "~" for a moment, "~~" for long.
func unreached(text string) map[string]time.Duration {
	out := map[string]time.Duration{}
	for _, word := range strings.Fields(text) {
		if n := strings.Count(word, "~"); n > 0 {
			out[word[:1]] = time.Duration(n-1) * replicationGrace
		}
	}
	return out
}

// settled applies changes until there are none, and tells them with the members at the end.
func settled(v *state.View, list []store.Server, unreached map[string]time.Duration, now time.Time) string {
	var told []string
	for range 30 {
		next, change := nextConfigChange(v, list, unreached, "a", now)
		if !change {
			break
		}
		if next.remove != "" {
			told = append(told, "remove "+next.remove)
			list = slices.DeleteFunc(slices.Clone(list), func(m store.Server) bool { return m.ID == next.remove })
			continue
		}
		told = append(told, fmt.Sprintf("put %s %t", next.put.ID, next.put.Voter))
		if i := slices.IndexFunc(list, func(m store.Server) bool { return m.ID == next.put.ID }); i >= 0 {
			list[i] = next.put
		} else {
			list = append(list, next.put)
		}
	}
	var votes []string
	for _, m := range list {
		if m.Voter {
			votes = append(votes, m.ID)
		}
	}
	slices.Sort(votes)
	return strings.Join(told, ", ") + " -> " + strings.Join(votes, "")
}

func TestVoters(t *testing.T) {
	for _, c := range []struct{ name, members, want string }{
		{"alone", "a+", " -> a"},
		{"two servers: one votes", "a+ b-", "put b false -> a"},
		{"three servers", "a+ b c", "put b true, put c true -> abc"},
		{"the third has not told of itself", "a+ b c?", " -> a"},
		{"workers never vote", "a+ bw cw d", " -> a"},
		{"a worker that voted, by whatever mistake, votes no more", "a+ b+ c+w d", "put d true, put c false -> abd"},
		{"four servers: three vote", "a+ b+ c+ d", " -> abc"},
		{"five of seven", "a+ b c d e f g", "put b true, put c true, put d true, put e true -> abcde"},
		{"a dead voter keeps its vote where nobody can have it", "a+ b+ c+!", " -> abc"},
		{"a dead voter's vote goes to one that lives", "a+ b+ c+! d", "put d true, put c false -> abd"},
		{"two of five are dead, one can stand in", "a+ b+ c+ d+! e+! f", "put f true, put e false -> abcdf"},
		{"a dead server gets no vote", "a+ b! c!", " -> a"},
		{"one of three is removed", "a+ b+ c+x", "remove c, put b false -> a"},
		{"one of three is removed, another stands in", "a+ b+ c+x d", "remove c, put d true -> abd"},
		{"the second does not take the log: no vote makes it worse", "a+ b~ c", " -> a"},
		{"another one does", "a+ b~ c d", "put c true, put d true -> acd"},
		{"a voter misses an entry", "a+ b+ c+~ d", " -> abc"},
		{"a voter takes the log no more", "a+ b+ c+~~ d", "put d true, put c false -> abd"},
		{"nor does the one that could stand in", "a+ b+ c+~~ d~", " -> abc"},
	} {
		v, list := members(t, c.members)
		if got := settled(v, list, unreached(c.members), time.Time{}.Add(joinGrace)); got != c.want {
			t.Errorf("%s: %s: got %s, want %s", c.name, c.members, got, c.want)
		}
	}
}

// The first server votes alone until the machines that join at the same time are there, and waits for none that does not come.
func TestVotesWaitForArrivals(t *testing.T) {
	for _, c := range []struct{ members, first, late string }{
		{"a+ b c d?", " -> a", "put b true, put c true -> abc"},
		{"a+ b c dw?", " -> a", "put b true, put c true -> abc"},
		{"a+ b+ c+ d e f?", "put d true, put e true -> abcde", "put d true, put e true -> abcde"},
		{"a+ b c d?!", "put b true, put c true -> abc", "put b true, put c true -> abc"},
	} {
		for now, want := range map[time.Duration]string{joinGrace - 1: c.first, joinGrace: c.late} {
			v, list := members(t, c.members)
			if got := settled(v, list, nil, time.Time{}.Add(now)); got != want {
				t.Errorf("%s, %s after the last came: got %s, want %s", c.members, now, got, want)
			}
		}
	}
}

// Raft takes an address once: of two nodes that swapped theirs one is taken out first, and so is one that is gone, whose address another has.
func TestAddressesOfMembers(t *testing.T) {
	for _, c := range []struct{ name, members, addresses, want string }{
		{"two swapped", "a+ bw cw", "acb", "remove b, put c false, put b false -> a"},
		{"three in a ring", "a+ bw cw dw", "acdb", "remove b, put d false, put c false, put b false -> a"},
		{"one is where another was, which moved on", "a+ bw cw", "axb", "put b false, put c false -> a"},
		{"one is where another was that is gone", "a+ b!w cw", "abb", "remove b, put c false -> a"},
		{"one is where another is: who is there is not known", "a+ bw cw", "abb", " -> a"},
		{"voters keep their votes", "a+ b+ c+", "acb", " -> abc"},
	} {
		v, list := members(t, c.members)
		s := state.New()
		at := 0
		for id, e := range v.Nodes.All() {
			n := e.Value
			n.Port = c.addresses[at:at+1] + ":7440"
			at++
			if _, err := s.Try(n.Booted, []state.Item{{state.Put(id, 0, n)}}); err != nil {
				t.Fatal(err)
			}
		}
		if got := settled(s.View(), list, nil, time.Time{}.Add(joinGrace)); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

// Whatever the members are, they settle; then only servers vote, an odd number of them, at most five, the leader among them, and no server that lives and takes the log is without a
// vote that another one has.
func TestVotersProperty(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		words := []string{"a+"}
		for i := range rapid.IntRange(0, 8).Draw(t, "others") {
			words = append(words, string(rune('b'+i))+rapid.SampledFrom([]string{"", "+", "-", "w", "+w", "!", "+!", "?", "x", "+x", "~", "+~", "+~~"}).Draw(t, "member"))
		}
		v, list := members(t, strings.Join(words, " "))
		refuse := unreached(strings.Join(words, " "))
		was := slices.Clone(list)
		_, votes, _ := strings.Cut(settled(v, list, refuse, time.Time{}.Add(joinGrace)), " -> ")
		if len(votes)%2 == 0 || len(votes) > 5 || !strings.Contains(votes, "a") {
			t.Fatalf("%v: %s vote", words, votes)
		}
		for _, id := range votes {
			e, _ := v.Nodes.Get(string(id))
			if e.Value.Role != state.RoleServer {
				t.Fatalf("%v: %c votes, and is no server", words, id)
			}
			if had := slices.ContainsFunc(was, func(m store.Server) bool { return m.ID == string(id) && m.Voter }); !had && !isReplicating(string(id), refuse) {
				t.Fatalf("%v: %c got a vote, and does not take the log", words, id)
			}
			for other, o := range v.Nodes.All() {
				if isReplicating(other, refuse) && (e.Value.Gone != nil || refuse[string(id)] >= replicationGrace) && o.Value.Gone == nil && o.Value.Incarnation > 0 && o.Value.Role == state.RoleServer && !strings.Contains(votes, other) {
					t.Fatalf("%v: %c is of no use and votes, %s lives and does not", words, id, other)
				}
			}
		}
	})
}
