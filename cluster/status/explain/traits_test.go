package explain

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
)

func TestTraitsBelongToKnownReasons(t *testing.T) {
	for _, id := range state.ReasonsWithTraits() {
		if _, ok := Of(id); !ok {
			t.Errorf("%q has traits, but no explanation", id)
		}
	}
}
