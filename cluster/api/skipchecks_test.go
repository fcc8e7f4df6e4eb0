package api

import "testing"

func TestWhoMaySkipChecks(t *testing.T) {
	for name, c := range map[string]struct {
		caller    Caller
		op        Operation
		isAllowed bool
	}{
		"an operator":       {Caller{Role: RoleOperator}, Operation{Source: "apps"}, true},
		"a viewer":          {Caller{Role: RoleViewer}, Operation{Source: "apps"}, false},
		"the source's team": {Caller{Role: RoleOperator, Stacks: []string{sourceGrant + "apps"}}, Operation{Source: "apps"}, true},
		"another team":      {Caller{Role: RoleOperator, Stacks: []string{sourceGrant + "web"}}, Operation{Source: "apps"}, false},
		"one of its stacks": {Caller{Role: RoleOperator, Stacks: []string{"shop"}}, Operation{Stack: "shop"}, false},
	} {
		c.op.Kind = OpSync
		c.op.SkipChecks = true
		if err := c.op.authorize(c.caller); (err == nil) != c.isAllowed {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
