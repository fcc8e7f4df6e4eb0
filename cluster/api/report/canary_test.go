package report_test

import (
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/api/report"
)

func TestCanaryStepsReadAsWritten(t *testing.T) {
	for _, c := range []struct{ path, value, want string }{
		{"canary", `[{"weight":20},{"promote":true}]`, ": [{setWeight: 20}, {pause: until promoted}]"},
		{"canary[1]", `{"pause":"10m0s"}`, "[1]: {pause: 10m}"},
		{"canary[0].weight", "50", "[0].setWeight: 50"},
		{"canary[1].promote", "true", "[1].pause: until promoted"},
		{
			"canary[2]", `{"analysis":[{"name":"http","http":"/up","port":80,"interval":"10s","timeout":"10s","count":3}]}`,
			"[2]: {analysis: [{http: /up, port: 80, count: 3}]}",
		},
	} {
		if got := api.ComposeKey("web", c.path) + ": " + report.ComposeValue(c.path, c.value); got != "x-gitops.rollout.canary.steps"+c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}

func TestBackticksBecomeCodeAndNothingElse(t *testing.T) {
	const want = "run <code>a &#60;/code&#62;&#124;</code>, not &#96;&#64;\u200ball"
	if got := report.Escape("run `a </code>|`, not `@all"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
