package decide_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestCrashFilesAreKeptFromTheNextChangeOfAnUpgradedStack(t *testing.T) {
	w := judged(t, "shop\n  web web:1 device=/dev/x")
	src, _ := w.view().Sources.Get("one")
	src.Value.Reading = 5
	w.put(state.Set("one", src.Value))
	for i, c := range []struct {
		service string
		want    manifest.ContainerFiles
	}{{"web:1", manifest.DiscardFiles}, {"web:1", manifest.DiscardFiles}, {"web:1 monitor=1m", manifest.KeepFiles}, {"web:1", manifest.KeepFiles}} {
		in := intake(t, "one", fmt.Sprint("c", i+2), "shop\n  web "+c.service+" device=/dev/x keep-files")
		in.Bundle = accept.CarryOver(w.view(), in.Bundle)
		w.accept(in)
		if got := in.Bundle.Stacks[0].Services[0].ContainerFiles; got != c.want {
			t.Errorf("commit %d has %q, want %q", i, got, c.want)
		}
	}
}

func TestVolumeIsFilledInTheOrderOfDependencies(t *testing.T) {
	w := newPlanWorld(t)
	w.deployRevision("apps", "shop\n a a:1 volume=files after=m\n b b:1 volume=files\n m m:1 after=z\n z z:1 volume=files\n y y:1 volume=other")
	for _, task := range w.view().Tasks.All() {
		if task.Value.Service != "a" && task.Value.Service != "z" {
			continue
		}
		var got string
		for _, f := range volumes.Fillers(w.view(), &task.Value, w.view().ServiceSpec(task.Value.Spec).Main().Mounts[0].Source) {
			got += f.Service.Name
		}
		if got != "bza" {
			t.Errorf("%s finds the order %q", task.Value.ID, got)
		}
	}
}

func TestRenameOfAnEjectedStackEnds(t *testing.T) {
	a := newApplication(t, "on-80:1 bind=/srv/a")
	stop := state.Reason{ID: catalog.ServiceStopped, Message: "stopped"}
	a.put(state.Holds.Set("app/user", state.Hold{IsEjected: true, Reason: stop, Writers: []state.HoldWriter{{}}}))
	a.pass(time.Minute)
	a.do("commit c2", "other\n  web on-80:1 bind=/srv/a")
	a.pass(time.Minute)
	if stack := a.view().Stacks.Ref("other").Value; stack.Outcome.Kind != state.Deployed || !a.view().IsEjected("other") {
		t.Error(a.do("status", ""))
	}
}
