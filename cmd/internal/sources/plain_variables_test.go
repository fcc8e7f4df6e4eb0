package sources

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestVariableStaysPlainOnlyIfAFieldNeedsThat(t *testing.T) {
	// The old password also occurs in the image's name.
	f := newGitHubTest(t, idleStack("shop", `labels: ["host=${DOMAIN:-}"]
    environment: {PASSWORD: "${PASSWORD:-}"}`))
	f.awaitDeployed("shop")
	set := func(variables ...manifest.Variable) string {
		op := api.SetVariables.With(api.Operation{ID: api.NewRequestID()}, manifest.VariableSet{
			VariableScope: manifest.VariableScope{Stack: "shop"}, Variables: variables,
		})
		res, err := f.node.Operate(t.Context(), op)
		f.check(err)
		return res.Message
	}
	set(manifest.Variable{Name: "DOMAIN", Value: "one.test", Plain: true}, manifest.Variable{Name: "PASSWORD", Value: "app", Plain: true})
	got := set(manifest.Variable{Name: "DOMAIN", Value: "two.test"}, manifest.Variable{Name: "PASSWORD", Value: "secret"})
	if !strings.HasSuffix(got, "; still plain, because a field needs that: DOMAIN; now sealed: PASSWORD") {
		t.Errorf("got %q", got)
	}
	f.until("the new label", func() bool {
		v := f.node.View()
		svc, _ := v.Services.Get("shop/web")
		c := v.ServiceSpec(svc.Value.Target).Main()
		return c.Labels["host"] == "two.test" && manifest.IsPlaceholder(c.Env["PASSWORD"])
	})
}
