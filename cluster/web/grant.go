package web

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Grant gives the members of an OIDC group a role.
type Grant struct {
	Group  string
	Role   string
	Stacks []string // empty means all
}

var grantSyntax = regexp.MustCompile(`^(.+)=(viewer|operator|admin)(?::([\w.-]+(?:\+[\w.-]+)*))?$`)

// ParseGrant parses GROUP=ROLE or GROUP=ROLE:STACK+STACK.
func ParseGrant(text string) (Grant, error) {
	m := grantSyntax.FindStringSubmatch(text)
	if m == nil {
		return Grant{}, fmt.Errorf("%q: write GROUP=ROLE or GROUP=ROLE:STACK+STACK, "+
			"with the role viewer, operator or admin", text)
	}
	g := Grant{Group: m[1], Role: m[2]}
	if m[3] != "" {
		if g.Role == "admin" {
			return Grant{}, fmt.Errorf("%q: an admin cannot be limited to stacks; use the role operator", text)
		}
		g.Stacks = strings.Split(m[3], "+")
	}
	return g, nil
}

// resolveGrant returns the highest role of the groups, with the stacks granted for that role. Lower
// roles add no stacks, because the user would hold the higher role on them.
func resolveGrant(grants []Grant, groups []string) (Grant, bool) {
	for _, role := range []string{"admin", "operator", "viewer"} {
		var stacks []string
		for _, g := range grants {
			if g.Role != role || !slices.Contains(groups, g.Group) {
				continue
			}
			if len(g.Stacks) == 0 {
				return Grant{Role: role}, true
			}
			stacks = append(stacks, g.Stacks...)
		}
		if len(stacks) > 0 {
			slices.Sort(stacks)
			return Grant{Role: role, Stacks: slices.Compact(stacks)}, true
		}
	}
	return Grant{}, false
}
