package workflow

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/internal/volumeid"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestOnlyASuccessfulRestoreClearsAnIdentity(t *testing.T) {
	w := newWorld(t, manifest.Backup{Consistency: manifest.ConsistencyDump}, shop)
	vol := PartsOf(w.view(), "shop")[0].Volumes[0]
	w.apply(state.Item{volumeid.Put(vol, 0, volumeid.Identity{ID: "a", Problem: "it does not exist"})})
	for _, w.fails = range []Phase{Swapping, Loading, ""} {
		w.start(Operation{Kind: Restore, Trigger: Manual})
		if isMissing := volumeid.IsMissing(w.view(), vol); isMissing != (w.fails != "") {
			t.Errorf("after a restore that fails in %q, missing is %t", w.fails, isMissing)
		}
	}
}
