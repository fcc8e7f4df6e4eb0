package api

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func bundleWithSecret() *manifest.Bundle {
	return &manifest.Bundle{Stacks: []manifest.Stack{{
		Name: "shop", Secrets: []manifest.Secret{{Name: "shop/key", Key: "key"}},
		SecretValues: map[string][]byte{"shop/key": []byte(canary)},
	}}}
}

func TestOlderDaemonComparesNoSecrets(t *testing.T) {
	f := newFake()
	f.shop(t)
	if f.View().Format >= state.CausesFormat {
		t.Fatal("the fake has the current format")
	}
	f.plan = func(b *manifest.Bundle) (Preview, error) {
		if b.Stacks[0].SecretValues != nil {
			t.Error("it was sent a field that it would refuse")
		}
		return Preview{}, nil
	}
	p, err := serve(t, f).PlanBundle(t.Context(), bundleWithSecret())
	if err != nil || p.Empty() || p.Summary != (Summary{Unknown: 1}) || !strings.Contains(p.Steps[0].Reason.Message, "secret key") {
		t.Errorf("got %+v, %v", p, err)
	}
}

func TestOlderClientCountsUncomparedSecrets(t *testing.T) {
	f := newFake()
	f.shop(t)
	f.plan = func(b *manifest.Bundle) (Preview, error) {
		return Preview{Steps: []plan.Step{UncomparedStep("home", "shop", b.Stacks[0].Secrets)}}, nil
	}
	c := serve(t, f)
	for want, secrets := range map[Summary]map[string]map[string][]byte{{Replace: 1}: nil, {Unknown: 1}: {}} {
		req := wireBundle{Bundle: bundleWithSecret(), Secrets: secrets}
		if p, err := ask[Preview](t.Context(), c, "POST", "/v1/plan", nil, req); err != nil || p.Summary != want {
			t.Errorf("got %+v and %v, want %+v", p.Summary, err, want)
		}
	}
}

func TestPlanConfirmsNoGuess(t *testing.T) {
	f := newFake()
	f.apply(t, state.Set("own", state.Secret{Stack: "shop"}), state.Set("variables", state.Secret{Stack: "shop"}),
		state.Set("foreign", state.Secret{Stack: "wiki"}), state.Set("external", state.Secret{}))
	standIn := StandIn(manifest.VariableSet{}, "PASSWORD")
	values := map[string][]byte{
		"own": []byte("guess" + standIn), "foreign": []byte("guess"), "external": []byte("guess"),
		"variables": manifest.Canonical(manifest.SealedValues{manifest.Placeholder("", "PASSWORD"): standIn}),
	}
	for want, c := range map[string]Caller{
		"own variables": {Role: RoleOperator},
		"variables":     {Role: RoleViewer},
		"":              {Role: RoleOperator, Stacks: []string{"wiki"}},
	} {
		got := slices.Sorted(maps.Keys(c.comparableValues(f.View(), "shop", maps.Clone(values))))
		if strings.Join(got, " ") != want {
			t.Errorf("%+v compares %v, want %s", c, got, want)
		}
	}
}
