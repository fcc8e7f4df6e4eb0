package alerting

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

func TestEachAlertClassHasARule(t *testing.T) {
	for _, id := range catalog.IDs() {
		if _, hasRule := rules[catalog.Lookup(id).Alert]; !hasRule {
			t.Errorf("the alert class of %q has no rule", id)
		}
	}
}
