package notify

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/sim"
)

func TestInvalidRuleIsDeployedWithAWarning(t *testing.T) {
	c := sim.NewCluster(1, 1, t.TempDir())
	r := receiver{to: atOnce}
	for _, step := range []struct {
		rule string
		want []string
	}{
		{"Host(`a.test`)", []string{"deployed"}},
		{"Host(`a.test)", []string{"deployed", "notice site.invalid-rule"}},
		{"Host('a.test')", []string{"deployed"}},
		{"Host(`a.test`)", []string{"deployed", "recovered site.invalid-rule"}},
	} {
		files := map[string]string{"shop/compose.yaml": `services:
  web:
    image: good:1
    environment: {ROLE: store, PORT: "80"}
    labels: ["traefik.http.routers.web.rule=` + step.rule + `"]`}
		if err := c.Push(t.Context(), files, "", ""); err != nil {
			t.Fatal(err)
		}
		if broken := c.Run(time.Minute); broken != nil {
			t.Fatal(broken.Detail)
		}
		var got []string
		for _, n := range r.receive(c.Frame().View, api.EvidenceIn(c.Frame().View, c.Now())) {
			got = append(got, strings.TrimSpace(n.Kind+" "+n.Reason))
		}
		if !slices.Equal(got, step.want) {
			t.Errorf("%s: sent %q, want %q", step.rule, got, step.want)
		}
	}
}
