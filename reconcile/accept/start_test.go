package accept_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestCrashFilesAreKeptFromTheNextChangeOfAnUpgradedStack(t *testing.T) {
	w := world.Judged(t, "shop\n  web web:1 device=/dev/x")
	src, _ := w.View().Sources.Get("one")
	src.Value.Reading = 5
	w.Put(state.Set("one", src.Value))
	for i, c := range []struct {
		service string
		want    manifest.ContainerFiles
	}{{"web:1", manifest.DiscardFiles}, {"web:1", manifest.DiscardFiles}, {"web:1 monitor=1m", manifest.KeepFiles}, {"web:1", manifest.KeepFiles}} {
		in := world.Intake(t, "one", fmt.Sprint("c", i+2), "shop\n  web "+c.service+" device=/dev/x keep-files")
		in.Bundle = accept.CarryOver(w.View(), in.Bundle)
		w.Accept(in)
		if got := in.Bundle.Stacks[0].Services[0].ContainerFiles; got != c.want {
			t.Errorf("commit %d has %q, want %q", i, got, c.want)
		}
	}
}

func TestVolumeIsFilledInTheOrderOfDependencies(t *testing.T) {
	w := world.ForPlans(t)
	w.DeployRevision("apps", "shop\n a a:1 volume=files after=m\n b b:1 volume=files\n m m:1 after=z\n z z:1 volume=files\n y y:1 volume=other")
	for _, task := range w.View().Tasks.All() {
		if task.Value.Service != "a" && task.Value.Service != "z" {
			continue
		}
		var got string
		for _, f := range volumes.Fillers(w.View(), &task.Value, w.View().ServiceSpec(task.Value.Spec).Main().Mounts[0].Source) {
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
	a.Put(state.Holds.Set("app/user", state.Hold{IsEjected: true, Reason: stop, Writers: []state.HoldWriter{{}}}))
	a.pass(time.Minute)
	a.do("commit c2", "other\n  web on-80:1 bind=/srv/a")
	a.pass(time.Minute)
	if stack := a.View().Stacks.Ref("other").Value; stack.Outcome.Kind != state.Deployed || !a.View().IsEjected("other") {
		t.Error(a.do("status", ""))
	}
}
