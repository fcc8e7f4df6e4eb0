package pullrequest

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/deploy/forge"
	"github.com/gitopsd/gitopsd/fixtures/sim"
)

func TestVerdicts(t *testing.T) {
	cases, err := sim.VerdictCases()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			verdict := api.VerdictIn(c.View(), c, sim.SiteStack)
			if verdict.End != c.End || verdict.Works() != c.Works {
				t.Errorf("the verdict is %+v", verdict)
			}
			want := forge.Failure
			if c.Works {
				want = forge.Success
			}
			if got := currentResult(c.View(), verdict); got.check != want {
				t.Errorf("the result is %+v, want %s", got, want)
			}
		})
	}
}
