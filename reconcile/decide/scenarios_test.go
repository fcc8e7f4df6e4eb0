package decide_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/kit/world"
	"github.com/gitopsd/gitopsd/reconcile/decide"
)

func init() { world.DiffIndex = (*decide.Index).Differs }

// With INDEX_SOAK, the scenarios of the other subjects run here too, because only this package can check the index.
func TestReconcile(t *testing.T) {
	world.RunScenarios(t, "testdata")
	if os.Getenv("INDEX_SOAK") == "" {
		return
	}
	for _, subject := range []string{"accept", "data", "sites", "volumes"} {
		t.Run(subject, func(t *testing.T) { world.RunScenarios(t, filepath.Join("..", subject, "testdata")) })
	}
}
