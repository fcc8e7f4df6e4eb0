package accept_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestDataThatTheSavedStateDoesNotKnowWaits(t *testing.T) {
	const saved = "shop\n  db db:1 volume=data"
	for after, waits := range map[string]bool{
		saved:                                   false,
		saved + "\nblog\n  web web:1":           false,
		saved + "\nblog\n  db db:2 volume=rows": true,
		saved + " volume=uploads":               true,
	} {
		w, run := world.ThreeNodes(t)
		run("commit c1", saved)
		run("settle", "")
		for name := range w.View().Sources.All() {
			w.Put(state.Rebuilt.Set(name, true))
		}
		for _, commit := range []string{"commit c2", "commit c3"} { // a later commit does not end the wait
			run(commit, after)
			waiting := w.AwaitedApprovals()
			if got := len(waiting) > 0 && waiting[0].ID == "data.unknown"; got != waits {
				t.Errorf("%s of %q: the source waits for %v", commit, after, waiting)
			}
		}
		run("commit c4", after+"\nwiki\n  db db:3 volume=pages")
		if stack, _ := w.View().Stacks.Get("wiki"); stack.Value.Wanted.IsHeld() {
			t.Errorf("%q: a stack that is newer than the rebuild waits", after)
		}
	}
}
