package verdict

import (
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
)

func TestProblemsThatBecomeConcernsHaveRows(t *testing.T) {
	for _, id := range rulesOfConcerns {
		if catalog.Lookup(id).Alert == catalog.Undeclared {
			t.Errorf("give %q a row in reconcile/catalog", id)
		}
	}
}
