package worker

import (
	"context"
	"errors"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/disk/volume"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/service/converge"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// oneLog is a log of one node: what is reported goes in, unless it fails.
type oneLog struct {
	mu     sync.Mutex
	state  *state.State
	index  uint64
	fail   error
	events []state.Event
}

func (l *oneLog) View() *state.View {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state.View()
}
func (l *oneLog) Changed(uint64) <-chan struct{} { return nil }
func (l *oneLog) Settled() bool                  { return true }

func (l *oneLog) Report(_ context.Context, items []state.Item, events []state.Event) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fail != nil {
		return l.fail
	}
	for i, e := range events {
		items = append(items, state.Item{state.Set(state.EventKey(time.Unix(int64(l.index), 0), i), e)})
	}
	b, err := state.Encode(state.Command{Items: items})
	if err != nil {
		return err
	}
	l.index++
	res, err := l.state.Apply(l.index, 1, b)
	if err == nil && len(res.Refused) > 0 {
		err = errors.New("refused")
	}
	l.events = append(l.events, events...)
	return err
}

// What the log says is to go goes, the record last. An agent that could not tell the log, or was restarted before it could, begins again and says the same.
func TestTheLogIsToldOfARemoval(t *testing.T) {
	data := t.TempDir()
	log := &oneLog{state: statetest.New()}
	w := New(Config{Node: "n1", DataRoot: data, Log: log})
	if err := volume.Make(data, "shop_db"); err != nil {
		t.Fatal(err)
	}
	dir := volume.Dir(data, "", state.Volume{Kind: manifest.MountVolume, Name: "shop_db"})
	there := func(path string) bool { _, err := os.Lstat(path); return err == nil }
	key := state.VolumeKey("n1", manifest.MountVolume, "shop_db")
	vol := state.Volume{Name: "shop_db", Kind: manifest.MountVolume, Stack: "shop", Node: "n1", Own: true}
	put := func() {
		if err := log.Report(t.Context(), []state.Item{{state.Set(key, vol)}}, nil); err != nil {
			t.Fatal(err)
		}
	}
	pass := func(w *Worker) time.Time {
		var group sync.WaitGroup
		w.removeVolumes(t.Context(), &group, log.View(), time.Now())
		group.Wait()
		w.runPendingEvents()
		return w.nextVolumeRetry()
	}
	put()
	if pass(w); !there(dir) {
		t.Fatal("a volume is gone that nobody wants removed")
	}
	vol.Removing = &state.Reason{ID: "person", Message: "by alice"}
	put()
	log.fail = errors.New("no quorum")
	if again := pass(w); there(dir) || again.IsZero() {
		t.Errorf("there %v, again at %s", there(dir), again)
	}
	log.fail = nil
	if again := pass(w); !again.IsZero() && log.View().Volumes.Len() == 0 {
		t.Errorf("it is tried again before its time")
	}
	w = New(Config{Node: "n1", DataRoot: data, Log: log}) // restarted
	if again := pass(w); !again.IsZero() || log.View().Volumes.Len() != 0 {
		t.Errorf("again at %s, %d records", again, log.View().Volumes.Len())
	}
	if n := len(log.events); n != 1 || log.events[0].Reason.ID != ReasonVolumeRemoved {
		t.Errorf("told: %+v", log.events)
	}
	// What can't be removed is told once, and the record stays.
	vol.Name = "../data"
	key = state.VolumeKey("n1", manifest.MountVolume, vol.Name)
	put()
	for range 2 {
		if again := pass(w); again.IsZero() {
			t.Error("it is not tried again")
		}
		clear(w.volumes.retryAt)
		w.volumes.seenIndex = 0
	}
	e, _ := log.View().Volumes.Get(key)
	if len(log.events) != 2 || e.Value.Stuck == nil || e.Value.Stuck.ID != catalog.VolumeStuck {
		t.Errorf("told: %+v, record %+v", log.events, e.Value)
	}
}

// A stack that comes back while its volumes are removed waits until they are gone.
func TestNoTaskIsMadeInDataThatGo(t *testing.T) {
	log := &oneLog{state: statetest.New()}
	w := New(Config{Node: "n1", DataRoot: t.TempDir(), Log: log})
	key := state.VolumeKey("n1", manifest.MountVolume, "shop_db")
	spec := manifest.Service{Name: "db", Containers: []manifest.Container{{Mounts: []manifest.Mount{{Kind: manifest.MountVolume, Source: "shop_db"}}}}}
	items := state.Item{state.Set(key, state.Volume{Name: "shop_db", Kind: manifest.MountVolume, Stack: "shop", Node: "n1"}), state.Set("s", state.Spec{Service: spec})}
	for _, id := range []string{"shop/db.1.1", "shop/web.1.2"} {
		items = append(items, state.Set(id, state.Task{ID: id, Stack: "shop", Node: "n1", Slot: 1, Spec: map[bool]string{true: "s"}[id == "shop/db.1.1"]}))
	}
	if err := log.Report(t.Context(), []state.Item{items}, nil); err != nil {
		t.Fatal(err)
	}
	w.volumes.removing[key] = true
	if !w.isRemovingDataOf(log.View(), "shop/db.1.1") || w.isRemovingDataOf(log.View(), "shop/web.1.2") {
		t.Error("it is not the task with the volume that waits")
	}
	w.startAction(t.Context(), nil, log.View(), nil, converge.Action{Verb: converge.Create, Task: "shop/db.1.1"})
	if w.memoryOf("shop/db.1.1").Busy {
		t.Error("the task is made where its data go")
	}
}
