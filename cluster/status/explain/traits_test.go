package explain

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

func TestTraitsBelongToKnownReasons(t *testing.T) {
	for _, id := range catalog.IDs() {
		if _, ok := Of(id); !ok {
			t.Errorf("%q has traits, but no explanation", id)
		}
	}
}
