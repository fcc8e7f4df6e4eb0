package data_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/accept"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// acceptMounts accepts a revision for which the nodes have the same finding about each change.
func acceptMounts(w *world.World, mounts string, found data.MountFinding) {
	acceptStacks(w, world.MountingStack(mounts), found)
}

func acceptStacks(w *world.World, stacks []manifest.Stack, found data.MountFinding) {
	in := w.RoutedIntake("fleet", stacks)
	in.Mounts = map[data.MountChange]data.MountFinding{}
	for _, change := range accept.MountChanges(w.View(), in.Bundle, []*manifest.Stack{&in.Bundle.Stacks[0]}) {
		in.Mounts[change] = found
	}
	w.Propose(accept.Revision(w.View(), in))
}

func TestPathWithNewerFilesWaits(t *testing.T) {
	copied := data.MountFinding{KeepsFiles: true}
	stale := data.MountFinding{InUse: "/in/use", NewerFile: "/in/use/notes.db"}
	const first, second = "bind:/srv/a:/data", "bind:/srv/b:/data"
	for name, c := range map[string]struct {
		deployed []string
		found    data.MountFinding
		want     string
	}{
		"a current copy":   {[]string{first}, copied, ""},
		"a stale copy":     {[]string{first}, stale, `it uses /in/use, where "notes.db" is newer than the files in /srv/b; stop shop`},
		"of a volume":      {[]string{"volume:pg:/data"}, stale, "it uses /in/use"},
		"no copy":          {[]string{"volume:pg:/data"}, data.MountFinding{InUse: "/in/use"}, "the files of /in/use were not found"},
		"back to old data": {[]string{second, first}, stale, "it uses /in/use"},
		"back to others":   {[]string{second, first}, data.MountFinding{}, ""},
	} {
		w := world.OneNode(t)
		for _, mounts := range c.deployed {
			acceptMounts(w, mounts, copied)
			w.Rest(func(*state.View) {})
		}
		for _, note := range accept.Data(w.View(), w.RoutedIntake("fleet", world.MountingStack(second)).Bundle) {
			if note.StartsEmpty() {
				t.Errorf("%s: the plan has not looked at the disk, but says %+v", name, note)
			}
		}
		acceptMounts(w, second, c.found)
		waiting := w.AwaitedApprovals()
		if len(waiting) > 0 != (c.want != "") || c.want != "" && !strings.Contains(waiting[0].Message, c.want) {
			t.Errorf("%s: it waits for %v, want %q", name, waiting, c.want)
		}
	}
}

func TestCopyWaitsWhileItsServiceRuns(t *testing.T) {
	for _, isRunning := range []bool{true, false} {
		w := world.OneNode(t)
		w.DeployRouted("fleet", world.MountingStack("bind:/srv/a:/data"))
		acceptStacks(w, world.MountingStack("bind:/srv/b:/data"), data.MountFinding{KeepsFiles: true, InUse: "/srv/a", IsRunning: isRunning})
		e, _ := w.View().Stacks.Get("shop")
		if wanted := e.Value.Wanted; wanted.IsHeld() != isRunning {
			t.Errorf("running: %t; the revision is %+v", isRunning, wanted)
		}
	}
}

func TestCopyGrowsStaleAfterARollback(t *testing.T) {
	for _, newer := range []string{"", "/srv/a/db"} {
		w := world.OneNode(t)
		w.DeployRouted("fleet", world.MountingStack("bind:/srv/a:/data"))
		broken := world.MountingStack("bind:/srv/b:/data")
		broken[0].Services[0].Containers[0].Image = "missing:1"
		acceptStacks(w, broken, data.MountFinding{KeepsFiles: true})
		w.Rest(func(*state.View) {})
		if e, _ := w.View().Stacks.Get("shop"); e.Value.Outcome.Kind != state.RolledBack {
			t.Fatalf("the outcome is %+v", e.Value.Outcome)
		}
		acceptMounts(w, "bind:/srv/b:/data", data.MountFinding{InUse: "/srv/a", NewerFile: newer})
		if waiting := w.AwaitedApprovals(); len(waiting) > 0 != (newer != "") {
			t.Errorf("with the newer file %q, the fix waits for %v", newer, waiting)
		}
	}
}
