package diskspace

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/release/builds"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestPruningSparesTheCacheOfARunningBuild(t *testing.T) {
	n, _ := newNode(t, 1)
	n.ID, n.BuildDir = "here", t.TempDir()
	log := statetest.New()
	entry, err := state.Encode(state.Command{At: time.Now(), Items: []state.Item{{
		builds.Builds.Set("busy/1", builds.Build{Phase: builds.BuildRunning, Node: "here"}),
		builds.Builds.Set("elsewhere/1", builds.Build{Phase: builds.BuildRunning, Node: "there"}),
	}}})
	if err == nil {
		_, err = log.Apply(1, 1, entry)
	}
	if err != nil {
		t.Fatal(err)
	}
	n.State = fixedState{view: log.View()}
	stays := map[string]bool{
		"busy/cache/layer": true, "idle/1.log": true,
		"idle/cache/layer": false, "idle/cache-left/layer": false, "elsewhere/cache/layer": false,
	}
	for name := range stays {
		file := filepath.Join(n.BuildDir, "stacks", name)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, make([]byte, 1<<16), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	all := n.pruneBuildCaches(t.Context(), true)
	freed := n.pruneBuildCaches(t.Context(), false)
	if left := n.pruneBuildCaches(t.Context(), true); freed == 0 || left == 0 || freed+left != all {
		t.Errorf("of %d bytes, %d are freed and %d are left", all, freed, left)
	}
	for name, want := range stays {
		if _, err := os.Stat(filepath.Join(n.BuildDir, "stacks", name)); (err == nil) != want {
			t.Errorf("%s: %v", name, err)
		}
	}
}
