package adopt

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/sim"
)

func TestVerdicts(t *testing.T) {
	cases, err := sim.VerdictCases()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			isDone, warning := startResult(api.VerdictIn(c.View(), c, sim.SiteStack))
			if (isDone && warning == "") != c.Works {
				t.Errorf("done: %v, with the warning %q", isDone, warning)
			}
		})
	}
}
