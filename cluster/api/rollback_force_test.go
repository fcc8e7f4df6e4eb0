package api

import "testing"

func TestOnlyAnApproverForcesARollbackWithData(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		stacks           []string
		force, isAllowed bool
	}{
		{[]string{"shop"}, false, true},
		{[]string{"shop"}, true, false},
		{nil, true, true},
	} {
		op := Operation{Kind: RollBackWithData.Kind, Stack: "shop", Force: c.force}
		if err := op.authorize(Caller{Role: RoleOperator, Stacks: c.stacks}); (err == nil) != c.isAllowed {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
