package api

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestPlanSendsSettingsAndSecrets(t *testing.T) {
	f := newFake()
	f.shop(t)
	var got manifest.Bundle
	f.plan = func(b *manifest.Bundle) (Preview, error) {
		got = *b
		return Preview{}, nil
	}
	const settings = `{"changeBudget":20}`
	_, err := serve(t, f).PlanBundle(t.Context(), &manifest.Bundle{SourceSettings: []byte(settings), Stacks: []manifest.Stack{{
		Name: "shop", Secrets: []manifest.Secret{{Name: "shop/key", Key: "key"}},
		SecretValues: map[string][]byte{"shop/key": []byte(canary)},
	}}})
	if err != nil || string(got.SourceSettings) != settings || string(got.Stacks[0].SecretValues["shop/key"]) != canary {
		t.Errorf("got %+v, %v", got, err)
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
