package writeback

import (
	"testing"

	"github.com/gitopsd/gitopsd/fixtures/sim"
)

func TestVerdicts(t *testing.T) {
	cases, err := sim.VerdictCases()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			source := c.View().Stacks.Ref(sim.SiteStack).Value.Source
			if _, hash := healthyImages(c.View(), c, source, sim.SiteStack); (hash != "") != c.Works {
				t.Errorf("may be promoted: %v", hash != "")
			}
		})
	}
}
