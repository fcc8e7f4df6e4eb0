package api

import "testing"

func TestOnlyAdminsReadTheAdminAction(t *testing.T) {
	notices := []Notice{{Action: "public", AdminAction: "private"}, {Action: "public"}}
	for _, role := range roles {
		got := Caller{Role: role}.selectActions(notices)
		if isShown := got[0].Action == "private"; isShown != (role == RoleAdmin) || got[1].Action != "public" {
			t.Errorf("role %q gets %+v", role, got)
		}
	}
}
