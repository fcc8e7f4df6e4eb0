package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"pgregory.net/rapid"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/placement/nodes"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Whoever goes, returns or is removed, whenever: what may move runs on nodes that are there, data never start anew elsewhere without a person's word, what is not there says
// why, nothing is placed on a node that is gone, and once all are back and told what they run, it is as if nothing had been.
func TestServicesOutliveNodes(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		nodeCount := rapid.IntRange(2, 6).Draw(rt, "nodes")
		w := newWorld(t, nodeCount, 20)
		w.Run(t, &datadriven.TestData{Cmd: "commit", CmdArgs: []datadriven.CmdArg{{Key: "c0"}}, Input: shopOf(0)})
		w.Settle(false)
		data := ""
		outlives(w, rt, &data)
		for i := range rapid.IntRange(1, 12).Draw(rt, "events") {
			id := fmt.Sprintf("n%d", rapid.IntRange(1, nodeCount).Draw(rt, "node"))
			e, there := w.View().Nodes.Get(id)
			switch kind := rapid.IntRange(0, 9).Draw(rt, "kind"); {
			case !there:
			case kind < 3 && w.Away(id):
				sighted(w, nodes.Sighting{Node: id, Presence: nodes.PresenceAlive})
			case kind < 6:
				if up := up(w); len(up) > 1 { // who would decide?
					sighted(w, nodes.Sighting{Node: id, Presence: nodes.PresenceGone, For: time.Minute})
				}
			case kind == 6 && e.Value.Gone != nil:
				item, _, err := operate.ConfirmGone(w.View(), id)
				if err != nil {
					rt.Fatal(err)
				}
				if len(item) > 0 {
					w.Put(item...)
				}
			case kind == 7 && len(up(w)) > 1:
				if item, _, err := operate.RemoveNode(w.View(), id, rapid.Bool().Draw(rt, "force"), w.Time()); err == nil {
					w.Put(item...)
				}
			case kind == 8:
				w.Run(t, &datadriven.TestData{Cmd: "commit", CmdArgs: []datadriven.CmdArg{{Key: fmt.Sprintf("c%d", i+1)}}, Input: shopOf(i + 1)})
			case kind == 9 && !slices.Contains(up(w), data):
				for key, vol := range w.View().Volumes.All() {
					w.Put(state.Delete[state.Volume](key, vol.Version))
				}
				data = ""
			default:
				w.Now = w.Now.Add(time.Minute)
			}
			if rapid.Bool().Draw(rt, "settled") {
				w.Settle(false)
				outlives(w, rt, &data)
			}
		}
		for _, e := range w.View().Nodes.All() {
			sighted(w, nodes.Sighting{Node: e.Value.Name, Presence: nodes.PresenceAlive})
		}
		w.Settle(false)
		outlives(w, rt, &data)
		for _, st := range status.All(w.View()) {
			gone := data != "" && !slices.Contains(up(w), data) // the node that has the data was removed
			if !st.Ready && !(gone && st.Health == status.Missing) {
				rt.Fatalf("all are back: %s %s %v %v", st.Sync, st.Health, st.Outcome, st.Reasons)
			}
		}
		if strings.Contains(w.Out.String(), "BUG") {
			rt.Fatal(w.Out.String())
		}
	})
}

func shopOf(version int) string {
	return fmt.Sprintf("shop\n  web web:%d replicas=4\n  agent agent:%d global\n  db db:%d volume=data", version/2, version, version)
}

func up(w *world.World) []string {
	var out []string
	for id, e := range w.View().Nodes.All() {
		if e.Value.Gone == nil {
			out = append(out, id)
		}
	}
	return out
}

// sighted has the leader take in what gossip says of a node, with nothing new of the others.
func sighted(w *world.World, s nodes.Sighting) {
	w.T.Helper()
	p, _ := nodes.Observe(w.View(), []nodes.Sighting{s}, w.Time())
	w.Propose(p)
}

func outlives(w *world.World, rt *rapid.T, data *string) {
	v, up := w.View(), up(w)
	live := map[string][]string{}
	for id, e := range v.Tasks.All() {
		n, known := v.Nodes.Get(e.Value.Node)
		switch {
		case !known:
			rt.Fatalf("%s is remembered, and its node %s was removed", id, e.Value.Node)
		case e.Value.Desired == state.DesiredStop:
			if n.Value.Gone == nil {
				rt.Fatalf("%s is still leaving", id)
			}
			continue
		case n.Value.Gone != nil && e.Value.Made.After(n.Value.Gone.Since):
			rt.Fatalf("%s was placed on %s, which is gone", id, e.Value.Node)
		}
		if slices.Contains(up, e.Value.Node) {
			live[e.Value.Service] = append(live[e.Value.Service], e.Value.Node)
		} else if web, _ := v.Services.Get("shop/web"); e.Value.Service == "web" && !n.Value.Gone.Held && web.Value.Reason.ID != catalog.TaskNodeAwaited {
			rt.Fatalf("%s of %s, which is gone and not held, is not replaced", id, e.Value.Node)
		}
	}
	if len(live["agent"]) != len(up) {
		rt.Fatalf("agent is on %v, there are %v", live["agent"], up)
	}
	for service, want := range map[string]int{"web": 4, "db": 1} {
		svc, _ := v.Services.Get("shop/" + service)
		if len(live[service]) != want && svc.Value.Reason.ID != catalog.TaskNodeAwaited {
			rt.Fatalf("%s is on %v and says %q", service, live[service], svc.Value.Reason)
		}
	}
	if v.Volumes.Len() == 0 { // it was given up, while its task ran on
		*data = ""
	} else if db := live["db"]; len(db) > 0 && *data == "" {
		*data = db[0]
	} else if len(db) > 0 && db[0] != *data {
		rt.Fatalf("db is on %v, its data on %s", db, *data)
	}
	st, _ := status.OfStack(v, "shop")
	for _, svc := range st.Services {
		if svc.Ready > len(live[svc.Name]) {
			rt.Fatalf("%s: %d are ready, and %d run on nodes that are there", svc.Name, svc.Ready, len(live[svc.Name]))
		}
		if svc.Ready < svc.Desired && svc.Reason.ID == "" {
			rt.Fatalf("%s: %d of %d, and no reason", svc.Name, svc.Ready, svc.Desired)
		}
	}
	rewritten := v.Stacks.Ref("shop").Value.Stable.Revision == st.Outcome.Revision && st.Outcome.Kind != state.Deployed
	if st.Outcome.Kind == "" || rewritten || st.Ready && (len(live["web"]) < 4 || len(live["db"]) < 1) {
		rt.Fatalf("%v, with %v", st.Outcome, live)
	}
}

// However sightings come, together or one after another, a node that went with many others within half a minute is held, as far as nobody confirmed it; no node is held
// that went alone.
func TestManyNodesAreHeld(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		nodeCount := rapid.IntRange(2, 20).Draw(rt, "nodes")
		w := newWorld(t, nodeCount, 24)
		went := map[string]time.Time{}
		for range rapid.IntRange(1, 6).Draw(rt, "rounds") {
			w.Now = w.Now.Add(time.Duration(rapid.IntRange(1, 40).Draw(rt, "seconds")) * time.Second)
			var seen []nodes.Sighting
			for _, i := range rapid.SliceOfNDistinct(rapid.IntRange(1, nodeCount), 1, 4, rapid.ID[int]).Draw(rt, "go") {
				id := fmt.Sprintf("n%d", i)
				seen = append(seen, nodes.Sighting{Node: id, Presence: nodes.PresenceGone, For: time.Second})
				if went[id].IsZero() {
					went[id] = w.Now
				}
			}
			p, wake := nodes.Observe(w.View(), seen, w.Time())
			w.Propose(p)
			if again, _ := nodes.Observe(w.View(), seen, w.Time()); !again.Empty() || !wake.IsZero() {
				rt.Fatalf("seen again, it changes %d nodes; ask again at %s", len(again.Items), wake)
			}
			together := 0
			for _, at := range went {
				if w.Now.Before(at.Add(30 * time.Second)) {
					together++
				}
			}
			many := together >= 2 && together*5 > nodeCount
			for id, at := range went {
				e, _ := w.View().Nodes.Get(id)
				switch g := e.Value.Gone; {
				case g == nil:
					rt.Fatalf("%s is not gone", id)
				case at.Equal(w.Now) && g.Held != many:
					rt.Fatalf("%s went with %d of %d within half a minute, held is %v", id, together, nodeCount, g.Held)
				case together > 1 && many && slices.ContainsFunc(seen, func(s nodes.Sighting) bool { return went[s.Node].Equal(w.Now) }) && w.Now.Before(at.Add(30*time.Second)) && !g.Held:
					rt.Fatalf("%s went %s before many others, and is not held", id, w.Now.Sub(at))
				}
			}
		}
	})
}

// What is forgotten with a node that was removed is forgotten for good, also of services that Git does not name any more and that stay.
func TestCollectForgetsRemovedNodes(t *testing.T) {
	w := newWorld(t, 2, 24)
	w.Run(t, &datadriven.TestData{Cmd: "commit", CmdArgs: []datadriven.CmdArg{{Key: "c0"}}, Input: "shop prune=off\n  web web:1 volume=data\n  www www:1"})
	w.Settle(false)
	w.Run(t, &datadriven.TestData{Cmd: "commit", CmdArgs: []datadriven.CmdArg{{Key: "c1"}}, Input: "shop prune=off\n  www www:1"})
	w.Settle(false)
	at, _ := w.View().Tasks.Get("shop/web.1.1")
	item, _, err := operate.RemoveNode(w.View(), at.Value.Node, true, w.Time())
	if err != nil {
		t.Fatal(err)
	}
	key := state.VolumeKey(at.Value.Node, "volume", "shop_data")
	vol, _ := w.View().Volumes.Get(key)
	vol.Value.Removing = &state.Reason{ID: catalog.ReasonPrune, Message: "a person said so"}
	w.Put(append(item, state.Put(key, vol.Version, vol.Value))...)
	w.Settle(false)
	w.Propose(gc.Collect(w.View()))
	if _, there := w.View().Tasks.Get("shop/web.1.1"); there || w.View().Volumes.Len() > 0 {
		t.Errorf("the task of the removed node is there: %v, and %d volumes", there, w.View().Volumes.Len())
	}
	if n, _ := w.View().Networks.Get("shop_default"); n.Value.Subnets[at.Value.Node] != "" {
		w.Propose(gc.Collect(w.View()))
		if n, _ = w.View().Networks.Get("shop_default"); n.Value.Subnets[at.Value.Node] != "" {
			t.Errorf("its subnet is kept: %v", n.Value.Subnets)
		}
	}
}

// A former value of a secret stays as long as something runs with it, or may go back to it.
func TestCollectKeepsFormerSecretsThatAreUsed(t *testing.T) {
	w := newWorld(t, 1, 24)
	with := func(ref string) state.Spec {
		return state.Spec{Service: manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Secrets: []manifest.SecretUse{{Secret: "db", Ref: ref}}}}}}
	}
	w.Put(state.Set("db", state.Secret{Name: "db", Ref: "newest"}), state.Set("old", with("old")), state.Set("newest", with("newest")),
		state.Set(state.FormerSecret("db", "old"), state.Secret{Name: "db", Ref: "old"}), state.Set(state.FormerSecret("db", "older"), state.Secret{Name: "db", Ref: "older"}),
		state.Set("shop/web", state.Service{Target: "newest", Stable: "old"}))
	w.Propose(gc.Collect(w.View()))
	var left []string
	for key := range w.View().Secrets.All() {
		left = append(left, key)
	}
	if want := []string{".former/db@old", "db"}; !slices.Equal(left, want) {
		t.Errorf("left are %q, want %q", left, want)
	}
	for ref, want := range map[string]string{"old": "old", "newest": "newest", "older": "newest"} {
		if _, e, ok := w.View().SecretOf(manifest.SecretUse{Secret: "db", Ref: ref}); !ok || e.Value.Ref != want {
			t.Errorf("with %s a container gets %s", ref, e.Value.Ref)
		}
	}
}
