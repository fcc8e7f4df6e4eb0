package api

import "testing"

func TestOnlyAnAdminForcesARun(t *testing.T) {
	for role, isAllowed := range map[Role]bool{RoleOperator: false, RoleAdmin: true} {
		c := Caller{Name: "ann", Role: role}
		for _, err := range []error{
			Operation{Kind: OpRun, Stack: "shop", Force: true}.authorize(c), ExecRequest{Run: true, Force: true}.check(c),
		} {
			if (err == nil) != isAllowed {
				t.Errorf("%s: %v", role, err)
			}
		}
	}
}
