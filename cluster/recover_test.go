package cluster

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/member/recovery"
	"github.com/gitopsd/gitopsd/cluster/store"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// survivor opens what is on the disk of a machine whose agent was stopped.
func (m *machine) survivor() (*store.Survivor, *blob.Store) {
	m.w.t.Helper()
	log, err := store.OpenSurvivor(store.Options{Dir: filepath.Join(m.dir, "log"), ID: m.id(), Logger: m.w.log})
	if err != nil {
		m.w.t.Fatal(err)
	}
	blobs, err := blob.Open(blob.Options{Dir: filepath.Join(m.dir, "blobs")})
	if err != nil {
		m.w.t.Fatal(err)
	}
	return log, blobs
}

func (m *machine) survey() (recovery.Survey, error) {
	log, blobs := m.survivor()
	defer log.Close()
	defer blobs.Close()
	return recovery.NewSurvey(log, m.id(), blobs)
}

func (m *machine) recover() {
	m.w.t.Helper()
	log, blobs := m.survivor()
	defer log.Close()
	defer blobs.Close()
	if err := recovery.Recover(log, m.id(), filepath.Join(m.dir, "aside"), m.w.wall()); err != nil {
		m.w.t.Fatal(err)
	}
}

func (m *machine) leads() {
	m.w.t.Helper()
	m.until(m.name+" leads", func(*state.View) bool { _, ok := m.cfg.Store.Leading(); return ok })
}

// votes are the names of those who vote, as a machine has it, sorted.
func (m *machine) votes() []string {
	_, voters := m.Voters()
	var out []string
	for _, id := range voters {
		e, _ := m.View().Nodes.Get(id)
		out = append(out, e.Value.Name)
	}
	slices.Sort(out)
	return out
}

// contentSpec is a service with a file and a directory of the repository.
func contentSpec(t *testing.T, blobs *blob.Store) (state.Spec, []string) {
	t.Helper()
	var digests []string
	for _, text := range []string{"file", "inside"} {
		d, err := blobs.Put(strings.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		digests = append(digests, d)
	}
	listing, err := blobs.Put(strings.NewReader(`[{"path":"a/b.conf","digest":"` + digests[1] + `","size":6}]`))
	if err != nil {
		t.Fatal(err)
	}
	return state.Spec{Service: manifest.Service{Name: "web", Containers: []manifest.Container{{Name: "web", Image: "web:1", Mounts: []manifest.Mount{
		{Kind: manifest.MountContent, Source: "nginx.conf", Target: "/a", Digest: digests[0]},
		{Kind: manifest.MountContent, Source: "conf.d", Target: "/b", Dir: true, Digest: listing},
	}}}}}, append(digests, listing)
}

// kept makes a spec that of a stack whose release is kept.
func kept(spec state.Spec) state.Item {
	const hash = "5bec000000000000000000000000000000000000000000000000000000000000"
	return state.Item{
		state.Set(hash, spec), state.Set("release-1", state.Release{Stack: manifest.Stack{Name: "shop"}, Services: map[string]string{"web": hash}}),
		state.Set("shop", state.Stack{Name: "shop", Source: "none", Suspended: &state.Reason{ID: catalog.StackSuspended}, History: []state.Outcome{{Release: "release-1"}}}),
	}
}

// goes is a volume that a node is to remove as soon as it is back.
func goes() state.Item {
	why := state.Reason{ID: catalog.ReasonPrune}
	return state.Item{state.Set("n-away/volume/old", state.Volume{Name: "old", Kind: manifest.MountVolume, Stack: "gone", Node: "n-away", Own: true, Orphan: true, Removing: &why, Stuck: &why})}
}

// stays checks that it is not to be removed any more.
func stays(t *testing.T, v *state.View) {
	t.Helper()
	if e, ok := v.Volumes.Get("n-away/volume/old"); !ok || e.Value.Removing != nil || e.Value.Stuck != nil || !e.Value.Orphan {
		t.Errorf("the volume that was to be removed: %t, %+v", ok, e.Value)
	}
}

// Of three servers one is left. It says what is lost, goes on alone, and knows the others to be gone, so that they get no vote; new servers join and vote. A server that was
// lost and comes back follows, with what the survivor has, and the other one can be removed.
func TestRecoverACluster(t *testing.T) {
	w := newWorld(t)
	a, b, c := w.three()
	far := c.join("far", state.RoleWorker)
	spec, digests := contentSpec(t, c.cfg.Blobs)
	if _, err := a.propose(t.Context(), state.Command{Actor: "test", Items: []state.Item{kept(spec), goes()}}); err != nil {
		t.Fatal(err)
	}
	w.later(3 * time.Hour) // by which the log's own time is late, as after a night without a leader
	a.do(api.Operation{Kind: api.OpSecretSet, Secret: &api.SecretValue{Name: "db", Value: []byte("v")}})
	c.until("the survivor has all", func(v *state.View) bool { _, ok := v.Secrets.Get("db"); return ok })
	newest := w.wall()
	w.later(-3 * time.Hour) // else who stops now has been away for so long, and is gone at once
	for _, m := range []*machine{a, b, far, c} {
		m.stop()
	}

	said, err := c.survey()
	if err != nil {
		t.Fatal(err)
	}
	if said.Cluster != "c-test" || said.Node != "c" || !slices.Equal(said.Lost, []string{"a", "b"}) || !slices.Equal(said.Workers, []string{"far"}) || len(said.Missing) != 0 {
		t.Errorf("it says: %+v", said)
	}
	if late := newest.Sub(said.At); late.Abs() > time.Hour {
		t.Errorf("the newest entry is said to be %s older than it is", late)
	}
	log, blobs := c.survivor()
	if _, err := blobs.GC(map[string]bool{digests[2]: true}, -time.Hour); err != nil {
		t.Fatal(err)
	}
	log.Close()
	blobs.Close()
	if said, err = c.survey(); err != nil || len(said.Missing) != 2 || said.Missing[0].String() != "shop/web: conf.d/a/b.conf ("+digests[1]+")" || said.Missing[1].Path != "nginx.conf" {
		t.Errorf("files that are missing: %v, %v", said.Missing, err)
	}
	if _, err := far.survey(); err == nil || !strings.Contains(err.Error(), "gitopsd restore") {
		t.Errorf("a worker: %v", err)
	}

	c.recover()
	if _, err := c.survey(); err == nil || !strings.Contains(err.Error(), "only voter") {
		t.Errorf("a second time: %v", err)
	}
	c.start()
	c.leads()
	stays(t, c.View())
	for _, id := range []string{a.id(), b.id()} {
		if e, ok := c.View().Nodes.Get(id); !ok || e.Value.Gone == nil || !e.Value.Gone.Held {
			t.Errorf("%s is not gone: %+v", id, e.Value)
		}
	}
	e, _ := c.View().Secrets.Get("db")
	if value, err := c.cfg.Key.Open(e.Value, c.id()); err != nil || string(value) != "v" {
		t.Errorf("a secret does not open any more: %v", err)
	}
	far.start()
	d := c.join("d", state.RoleServer)
	f := d.join("f", state.RoleServer)
	want := []string{"c", "d", "f"}
	c.until("the new servers vote, and those that are gone do not", func(*state.View) bool { return slices.Equal(c.votes(), want) })
	far.until("the worker follows", func(v *state.View) bool { _, ok := v.Nodes.Get(f.id()); return ok })

	a.start()
	a.until("a server that comes back has what was decided without it", func(v *state.View) bool {
		e, _ := v.Nodes.Get(a.id())
		_, new := v.Nodes.Get(f.id())
		return new && e.Value.Gone == nil && e.Value.Incarnation == a.starts
	})
	if got := c.votes(); !slices.Equal(got, want) {
		t.Errorf("after it came back %v vote", got)
	}
	a.do(label("d", "by", "a"))
	c.do(api.Operation{Kind: api.OpNodeRemove, Node: "b", Force: true})
	told := false
	for _, e := range a.View().Events.All() {
		told = told || e.Value.Kind == "recover" && strings.Contains(e.Value.Reason.Message, "the cluster from c")
	}
	if !told {
		t.Error("the history does not tell of it")
	}
}

// A node that never got the log, and one that needs nobody to decide, are not recovered.
func TestNothingToRecover(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		a := w.first("a")
		a.until("it is in the log", func(v *state.View) bool { return v.Nodes.Len() == 1 })
		a.stop()
		if _, err := a.survey(); err == nil || !strings.Contains(err.Error(), "gitopsd run") {
			t.Errorf("a node that is alone: %v", err)
		}
		log, blobs := a.survivor()
		defer log.Close()
		defer blobs.Close()
		if _, err := recovery.NewSurvey(log, "n-stranger", blobs); err == nil || !strings.Contains(err.Error(), "never received the Raft log") {
			t.Errorf("a node that the log does not know: %v", err)
		}
	})
}
