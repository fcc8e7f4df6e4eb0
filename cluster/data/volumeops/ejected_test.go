package volumeops

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
)

func TestEjectedStackIsNotSavedRestoredOrMoved(t *testing.T) {
	log := statetest.New()
	hold := state.Holds.Set("shop/user", state.Hold{IsEjected: true})
	if _, err := log.Try(time.Time{}, []state.Item{{hold}}); err != nil {
		t.Fatal(err)
	}
	for kind, isRefused := range map[volumes.OperationKind]bool{
		volumes.Backup: true, volumes.Restore: true, volumes.Move: true, volumes.Verify: false,
	} {
		if err := checkNotEjected(log.View(), kind, "shop"); (err != nil) != isRefused {
			t.Errorf("%s of the ejected stack: %v", kind, err)
		}
		if err := checkNotEjected(log.View(), kind, "wiki"); err != nil {
			t.Errorf("%s of another stack: %v", kind, err)
		}
	}
}
