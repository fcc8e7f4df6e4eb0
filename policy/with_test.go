package policy_test

import (
	"strings"
	"testing"

	"github.com/gitopsd/gitopsd/policy"
)

// An engine that reuses the compiled rules of another cannot be told from a new one.
func TestWithEqualsNew(t *testing.T) {
	rule := policy.Module{Name: "a.rego", Source: "package custom.a\n\nunused contains 1 if false\n"}
	first, err := policy.New(t.Context(), policy.Options{})
	if err != nil {
		t.Fatal(err)
	}
	for name, src := range map[string]policy.Source{
		"a setting":       {Registries: []string{"example.org"}},
		"an unread file":  {Unread: []string{"polcy.yaml is not read"}},
		"a rule":          {Modules: []policy.Module{rule}},
		"a bad exemption": {Exemptions: []policy.Exemption{{Rule: "baseline/none"}}},
	} {
		describe := func(e *policy.Engine, err error) string {
			if err != nil {
				return err.Error()
			}
			parts := []string{e.Hash()}
			if err := e.Unused(); err != nil {
				parts = append(parts, err.Error())
			}
			return strings.Join(parts, " ")
		}
		got := describe(first.With(t.Context(), src))
		want := describe(policy.New(t.Context(), policy.Options{Source: src}))
		if got != want || got == describe(first, nil) {
			t.Errorf("%s: got %s, want %s, which differs from the first engine", name, got, want)
		}
	}
}
