package workflow_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/backup/workflow"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/reconcile/volumes/coverage"
)

func TestDataThatIsNoLongerSavedIsNamed(t *testing.T) {
	const text = "shop\n  db db:1 bind=/srv/shop volume=data"
	w := newWorld(t, defaultPolicy, text)
	w.run(24 * time.Hour)
	w.expectNotice("")
	for i := range 2 {
		target := w.view().ServiceSpec(w.view().Services.Ref("shop/db").Value.Target).Main().Mounts[i].Target
		w.policy.Exclude = []string{target}
		w.push(fmt.Sprint("exclude", i), text)
		w.expectNotice(catalog.BackupLapsed)
		w.run(24 * time.Hour) // the next backup forgets the volume
		w.expectNotice(catalog.BackupLapsed)
		if i == 0 {
			w.policy.Exclude = nil
			w.push("include", text)
			w.run(24 * time.Hour)
		} else {
			w.run(workflow.LapseTime)
		}
		w.expectNotice("")
	}
}

func TestParentMountOfAnotherStackStopsOnlyForItsOwnBackup(t *testing.T) {
	w := newWorld(t, defaultPolicy, "shop\n  db db:1 bind=/srv/shop\nwiki\n  browser browser:1 bind=/srv")
	w.run(24 * time.Hour)
	if got := strings.Join(w.trace, " "); strings.Count(got, "browser:1") != 1 || strings.Count(got, "db:1") != 1 {
		t.Errorf("got %q", got)
	}
}

func TestSecondNameOfADirectoryStopsForItsRestore(t *testing.T) {
	w := newWorld(t, defaultPolicy, "shop\n  db db:1 bind=/srv/shop\nwiki\n  wiki wiki:1 bind=/link/shop")
	w.apply(state.Item{coverage.HostLinks.OnNode("n1").Set("/link/shop", "/srv/shop")})
	w.start(volumes.Operation{Kind: volumes.Restore, Trigger: volumes.Manual})
	if !slices.Contains(w.trace, "wiki:1") {
		t.Errorf("got %q", w.trace)
	}
}
