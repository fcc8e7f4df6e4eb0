package manifest_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

func TestLeasedValuesAreConcealedAndFilled(t *testing.T) {
	lease := func(user, password string) manifest.LeasedValues {
		values := manifest.LeasedValues{}
		values.Add(manifest.VariableSet{From: "vault:db", Variables: []manifest.Variable{
			{Name: "user", Value: user}, {Name: "password", Value: password}, {Name: "ttl", Value: "60"},
		}})
		return values
	}
	old, next := lease("first-user", `first-user"pw`), lease("second", `a"b`)
	env := func(text string) string {
		return string(manifest.Canonical(manifest.SealedValues{manifest.Placeholder("", "A"): text}))
	}
	for secret, want := range map[string]string{
		`first-user:first-user"pw@db:6060`: `second:a"b@db:6060`,
		env(`x first-user"pw`):             env(`x a"b`),
		"\xff binary":                      "\xff binary",
	} {
		concealed := old.Conceal([]byte(secret))
		got, isComplete := next.Fill(concealed)
		if string(got) != want || !isComplete || strings.Contains(string(concealed), "first") {
			t.Errorf("%s became %s and then %s", secret, concealed, got)
		}
	}
	if _, isComplete := next.Fill([]byte(manifest.LeaseMarker("vault:db", "other"))); isComplete {
		t.Error("an unknown key counts as filled")
	}
}

func TestClusterSecrets(t *testing.T) {
	stack := manifest.Stack{Services: []manifest.Service{{
		Routes:     []manifest.Route{{BasicAuth: "shop/users"}},
		Containers: []manifest.Container{{Secrets: []manifest.SecretUse{{Secret: "shop/user"}, {Secret: "shop/users"}}}},
	}}}
	if isRead := stack.ClusterSecrets(); !isRead("shop/users") || isRead("shop/user") {
		t.Error("want only the route's secret")
	}
}
