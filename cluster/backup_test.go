package cluster

import (
	"bytes"
	"context"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/member/recovery"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/cluster/transport/gossip"
	"github.com/gitopsd/gitopsd/cluster/worker"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func newPerson(t *testing.T) *seal.Key {
	t.Helper()
	k, err := seal.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// backup is one that a node makes for a person.
func (n *Node) backup(t *testing.T, person *seal.Key) []byte {
	t.Helper()
	b, err := n.Backup(t.Context(), api.BackupRequest{ID: api.NewRequestID(), To: person.Public(), Actor: "ann", From: "192.0.2.7"})
	if err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	if err := b.Write(&file); err != nil || b.Missing > 0 {
		t.Fatalf("%d files are missing, %v", b.Missing, err)
	}
	told := false
	for _, e := range n.View().Events.All() {
		told = told || e.Value.Kind == "backup" && e.Value.Actor == "ann" && e.Value.From == "192.0.2.7" && strings.Contains(e.Value.Reason.Message, person.Public())
	}
	if !told {
		t.Error("the history does not tell who has a backup")
	}
	return file.Bytes()
}

// restored is what a backup makes in a directory, for a node with an id and a key; cluster = "" is the same cluster.
func restored(t testing.TB, file []byte, person, key *seal.Key, dir, id, cluster string) recovery.Restored {
	t.Helper()
	blobs, err := blob.Open(blob.Options{Dir: filepath.Join(dir, "blobs")})
	if err != nil {
		t.Fatal(err)
	}
	defer blobs.Close()
	out, err := recovery.Restore(bytes.NewReader(file), recovery.Restoring{
		Person: person, Log: store.Options{Dir: filepath.Join(dir, "log"), ID: id}, Blobs: blobs, Key: key, Cluster: cluster, Now: time.Now(),
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// restore makes a machine what a backup says.
func (m *machine) restore(file []byte, person *seal.Key, cluster string) recovery.Restored {
	m.w.t.Helper()
	return restored(m.w.t, file, person, m.key, m.dir, "n-"+m.name, cluster)
}

// A backup of three servers, made by one that does not lead, becomes another cluster on a new machine: secrets open there and on machines that join, credentials too, and it
// has keys of its own, which the old nodes know nothing of.
func TestBackupToANewCluster(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a, b, _ := w.three()
		a.do(api.Operation{Kind: api.OpSecretSet, Secret: &api.SecretValue{Name: "db", Value: []byte("c4n4ry")}})
		a.do(api.Operation{Kind: api.OpSourceAdd, SourceSpec: &api.SourceSpec{Name: "fleet", URL: "/srv/fleet", Token: "t0k3n", Interval: 1 << 40}})
		a.do(label("b", "disk", "ssd"))
		a.word(state.RoleWorker)
		if _, err := a.propose(t.Context(), state.Command{Actor: "test", Items: []state.Item{goes()}}); err != nil {
			t.Fatal(err)
		}
		b.until("it knows the volume", func(v *state.View) bool { return v.Volumes.Len() == 1 })
		person := newPerson(t)
		file := b.backup(t, person)
		old, err := a.member.CA(a.View())
		if err != nil {
			t.Fatal(err)
		}

		z := w.machine("z")
		said := z.restore(file, person, "c-new")
		if said.Cluster != "c-new" || said.Secrets != 1 || said.Sources != 1 || len(said.Nodes) != 3 || said.Backup.Node != "b" {
			t.Errorf("it says: %+v", said)
		}
		z.start()
		z.leads()
		z.until("it has told of itself", func(v *state.View) bool { _, ok := v.Nodes.Get(z.id()); return ok })
		v := z.View()
		stays(t, v)
		cl, _ := v.Clusters.Get("cluster")
		if cl.Value.ID != "c-new" || v.Nodes.Len() != 1 || v.Removed.Len() != 3 || v.Tokens.Len() != 0 {
			t.Errorf("cluster %+v with %d nodes and %d that were", cl.Value, v.Nodes.Len(), v.Removed.Len())
		}
		z.until("it has an authority", func(v *state.View) bool { _, err := z.member.CA(v); return err == nil })
		if now, err := z.member.CA(z.View()); err != nil || now.Roots().Newest() == old.Roots().Newest() {
			t.Errorf("its authority is the old one: %v", err)
		}
		y := z.join("y", state.RoleServer)
		for _, m := range []*machine{z, y} {
			m.until("secrets are sealed to "+m.name, func(v *state.View) bool { e, _ := v.Secrets.Get("db"); return e.Value.Keys[m.id()] != nil })
			e, _ := m.View().Secrets.Get("db")
			if value, err := m.cfg.Key.Open(e.Value, m.id()); err != nil || string(value) != "c4n4ry" {
				t.Errorf("the secret does not open on %s: %v", m.name, err)
			}
			src, _ := m.View().Sources.Get("fleet")
			if src, err := m.reviewer.OpenSource(src.Value); err != nil || src.Credentials.Token != "t0k3n" {
				t.Errorf("the credentials do not open on %s: %v", m.name, err)
			}
		}
		if refOld, refNew := ref(a.View()), ref(z.View()); refOld == "" || refOld != refNew {
			t.Errorf("the secret counts as another one: %s, %s", refOld, refNew)
		}
		z.do(api.Operation{Kind: api.OpSecretSet, Secret: &api.SecretValue{Name: "new", Value: []byte("n")}})
		if _, err := b.Backup(t.Context(), api.BackupRequest{ID: "x", To: "age1nobody"}); api.KindOf(err) != api.Invalid {
			t.Errorf("for nobody: %v", err)
		}
		far := a.join("far", state.RoleWorker)
		if _, err := far.Backup(t.Context(), api.BackupRequest{ID: "x", To: person.Public()}); api.KindOf(err) != api.Conflict || !strings.Contains(err.Error(), "a, b, c") {
			t.Errorf("by a worker: %v", err)
		}
	})
}

func ref(v *state.View) string {
	e, _ := v.Secrets.Get("db")
	return e.Value.Ref
}

// All servers are lost, a worker lives. The same cluster begins again on a new machine: the worker follows it, an old server that comes back does, too, and neither gets a
// vote before it is heard.
func TestBackupToTheSameCluster(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		b := a.join("b", state.RoleServer)
		far := a.join("far", state.RoleWorker)
		person := newPerson(t)
		file := a.backup(t, person)
		time.Sleep(time.Second)
		a.do(label("far", "later", "yes")) // after the backup
		far.until("it has the label", func(v *state.View) bool { e, _ := v.Nodes.Get(far.id()); return e.Value.Labels["later"] == "yes" })
		a.stop()
		b.stop()

		z := w.machine("z")
		if said := z.restore(file, person, ""); said.Cluster != "c-test" {
			t.Errorf("it says: %+v", said)
		}
		z.start()
		z.leads()
		z.do(label("far", "kept", "yes"))
		far.until("the worker follows, and keeps what changed after the backup", func(v *state.View) bool {
			e, _ := v.Nodes.Get(far.id())
			return e.Value.Labels["kept"] == "yes" && e.Value.Labels["later"] == "yes"
		})
		z.hears(far.id(), gossip.Here)
		z.until("the worker is not gone", func(v *state.View) bool { e, _ := v.Nodes.Get(far.id()); return e.Value.Gone == nil })
		if got := z.votes(); len(got) != 1 || got[0] != "z" {
			t.Errorf("%v vote", got)
		}
		b.start()
		b.until("the old server follows", func(v *state.View) bool {
			e, _ := v.Nodes.Get(b.id())
			_, there := v.Nodes.Get(z.id())
			return there && e.Value.Gone == nil && e.Value.Incarnation == b.starts
		})
	})
}

// Stacks come back as they were accepted, with their files: what has no data starts on the new node, what has waits for its data, and says what a person can do.
func TestBackupOfStacks(t *testing.T) {
	r := newRig(t)
	r.push("fleet", revision{id: "c1", stacks: "shop\n  web web:1 monitor=1ms\n  db db:1 volume=data monitor=1ms"})
	r.start(setup{sources: []state.Source{{Name: "fleet"}}})
	r.until("both have a task", func(v *state.View) bool { return v.Tasks.Len() == 2 && v.Volumes.Len() == 1 })
	spec, digests := contentSpec(t, r.cfg.Blobs)
	const hash = "5bec000000000000000000000000000000000000000000000000000000000000"
	r.put(state.Set(hash, spec))
	person, key := newPerson(t), newPerson(t)
	file := r.Node.backup(t, person)
	r.stop()

	next := newRig(t)
	said := restored(t, file, person, key, next.dir, "n9", "c-new")
	if said.Stacks != 1 || said.Data != 1 || len(said.Missing) > 0 {
		t.Errorf("it says: %+v", said)
	}
	next.hub = r.hub
	next.bare("n9", key)
	next.until("what has no data gets a task on the new node, and what has waits", func(v *state.View) bool {
		web, db := 0, 0
		for id, e := range v.Tasks.All() {
			switch {
			case strings.HasPrefix(id, "shop/web.1.") && e.Value.Node == "n9":
				web++
			case strings.HasPrefix(id, "shop/db."):
				db++
			}
		}
		svc, _ := v.Services.Get("shop/db")
		return web == 1 && db == 0 && svc.Value.Reason.ID == catalog.TaskNodeAwaited && strings.Contains(svc.Value.Reason.Message, "volume forget n1/volume/")
	})
	for _, d := range digests {
		if !next.cfg.Blobs.Has(d) {
			t.Errorf("the file %s is not there", d)
		}
	}
	src, _ := next.View().Sources.Get("fleet")
	if src.Value.Accepted.Commit == "" || len(src.Value.Waiting) > 0 {
		t.Errorf("the source: %+v", src.Value)
	}
	st, _ := next.View().Stacks.Get("shop")
	if st.Value.Applied == nil || st.Value.Wanted.Decision != state.DecisionAccepted {
		t.Errorf("the stack: %+v", st.Value)
	}
}

// bare leads with what is in the directory, as a node of an id. It runs nothing.
func (r *rig) bare(id string, key *seal.Key) {
	r.t.Helper()
	engine, err := builtin()
	if err != nil {
		r.t.Fatal(err)
	}
	st, err := store.Open(store.Options{Dir: filepath.Join(r.dir, "log"), ID: id})
	if err != nil {
		r.t.Fatal(err)
	}
	blobs, err := blob.Open(blob.Options{Dir: filepath.Join(r.dir, "blobs")})
	if err != nil {
		r.t.Fatal(err)
	}
	cfg := Config{ID: id, Record: state.Node{Name: id, Block: "10.2.0.0/20", Platform: "linux/amd64", CPU: 64e9, Memory: 64 << 30, SealKey: key.Public()},
		Store: st, Sources: r.hub, Blobs: blobs, Key: key, Policy: engine, Now: r.wall}
	r.Node = New(cfg, worker.Config{Node: id, Images: shelf{}})
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = st.Run(ctx) })
	wg.Go(func() { _ = st.Lead(ctx, r.leadTerm) })
	r.stop = sync.OnceFunc(func() {
		cancel()
		wg.Wait()
		_ = blobs.Close()
	})
	r.t.Cleanup(r.stop)
}

// A backup is restored as the same cluster twice, since the first machine was lost, too. A node that followed the first one follows the second, and keeps nothing of what
// was decided in between.
func TestTheSameBackupTwice(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		far := a.join("far", state.RoleWorker)
		person := newPerson(t)
		file := a.backup(t, person)
		a.stop()
		labels := func(v *state.View) map[string]string { e, _ := v.Nodes.Get(far.id()); return e.Value.Labels }
		for _, name := range []string{"y", "z"} {
			m := w.machine(name)
			m.restore(file, person, "")
			m.start()
			m.leads()
			m.do(label("far", "by", name))
			m.do(label("far", name, "yes"))
			far.until("the worker follows "+name, func(v *state.View) bool {
				l := labels(v)
				return l["y"] == "yes" && l["by"] == name && l[name] == "yes"
			})
			far.until("it has the facts of "+name, func(v *state.View) bool { return v.Index == m.View().Index && v.Hash() == m.View().Hash() })
			m.stop()
		}
	})
}

// A new machine has the address of the server that was lost, and a backup is restored there as the same cluster. Nodes that were there before and new ones reach it there,
// whoever leads.
func TestRestoreAtTheSameAddress(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		far := a.join("far", state.RoleWorker)
		person := newPerson(t)
		file := a.backup(t, person)
		a.stop()

		z := w.machine("z")
		z.address = a.address
		z.restore(file, person, "")
		z.start()
		z.leads()
		d := z.join("d", state.RoleServer)
		f := z.join("f", state.RoleServer)
		for _, m := range []*machine{z, d, f} { // who adds a voter knows of it before the others
			m.until("all three vote", func(*state.View) bool { return slices.Equal(m.votes(), []string{"d", "f", "z"}) })
		}
		defer end(z, d, f, far)
		for range 3 { // another one leads, and reaches it there
			if _, leads := z.cfg.Store.Leading(); !leads {
				break
			}
			z.stop()
			d.until("another one leads", func(*state.View) bool {
				_, one := d.cfg.Store.Leading()
				_, other := f.cfg.Store.Leading()
				return one || other
			})
			z.start()
		}
		d.do(label("d", "by", "d"))
		for _, m := range []*machine{z, far} {
			m.until(m.name+" follows", func(v *state.View) bool { e, _ := v.Nodes.Get(d.id()); return e.Value.Labels["by"] == "d" })
		}
	})
}
