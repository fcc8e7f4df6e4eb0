package identity

import (
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/fixtures/kit/statetest"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestNodeGetsOnlyTheTokensOfItsOwnLiveTasks(t *testing.T) {
	token := manifest.IdentityToken{Name: "token", Audience: "vault", TTL: manifest.Duration(time.Minute)}
	service := manifest.Service{Containers: []manifest.Container{
		{Name: "web", Identity: []manifest.IdentityToken{token}}, {Name: "sidecar"},
	}}
	item := state.Item{
		issuers.Set(singleton, api.IdentityInfo{}), state.Set("spec", state.Spec{Service: service}),
		state.Set("shop", state.Stack{Source: "team"}), state.Set("shop-pr-1", state.Stack{Source: "team#1"}),
		state.Set("shop/web.2.1", state.Report{Phase: state.PhaseGone}),
	}
	for id, stack := range map[string]string{"shop/web.1.1": "shop", "shop/web.2.1": "shop", "shop-pr-1/web.1.1": "shop-pr-1"} {
		item = append(item, state.Set(id, state.Task{ID: id, Stack: stack, Service: "web", Node: "n1", Spec: "spec"}))
	}
	now, fork := time.Unix(1e9, 0), state.Fork(statetest.New().View())
	if _, err := fork.Try(now, []state.Item{item}); err != nil {
		t.Fatal(err)
	}
	ask := func(node, task, container string) (map[string]map[string]any, error) {
		return claimsFor(fork.View(), node, api.IdentityRequest{Task: task, Container: container}, now)
	}
	all, err := ask("n1", "shop/web.1.1", "web")
	if c := all["token"]; err != nil || c["sub"] != "team:shop:web" || c["exp"] != now.Unix()+60 {
		t.Fatalf("got %v, %v", all, err)
	}
	for _, c := range [][3]string{
		{"n2", "shop/web.1.1", "web"}, {"", "shop/web.9.1", "web"}, {"n1", "shop/web.1.1", "sidecar"},
		{"n1", "shop/web.2.1", "web"}, {"n1", "shop-pr-1/web.1.1", "web"},
	} {
		if all, err := ask(c[0], c[1], c[2]); err == nil {
			t.Errorf("%v: got %v", c, all)
		}
	}
}
