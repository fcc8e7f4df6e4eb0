package web

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Grant gives the members of an OIDC group, or the user with a verified email address, a role.
type Grant struct {
	Group  string
	Email  string // set instead of Group
	Role   string
	Stacks []string // empty means all
}

var grantSyntax = regexp.MustCompile(`^(.+)=(viewer|operator|admin)(?::([\w.-]+(?:\+[\w.-]+)*))?$`)

// ParseGrant parses GROUP=ROLE or GROUP=ROLE:STACK+STACK.
func ParseGrant(text string) (Grant, error) {
	m := grantSyntax.FindStringSubmatch(text)
	if m == nil {
		return Grant{}, fmt.Errorf("%q: write GROUP=ROLE or GROUP=ROLE:STACK+STACK, "+
			`with the role viewer, operator or admin; quote a group with commas as '"A,B=ROLE"'`, text)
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

// ParseUserGrant parses EMAIL=ROLE or EMAIL=ROLE:STACK+STACK.
func ParseUserGrant(text string) (Grant, error) {
	if m := grantSyntax.FindStringSubmatch(text); len(m) == 0 || strings.Index(m[1], "@") < 1 {
		return Grant{}, fmt.Errorf("%q: write EMAIL=ROLE or EMAIL=ROLE:STACK+STACK, "+
			"with a whole address and the role viewer, operator or admin", text)
	}
	g, err := ParseGrant(text)
	g.Email, g.Group = g.Group, ""
	return g, err
}

func (g Grant) matches(groups []string, verifiedEmail string) bool {
	if g.Email != "" {
		return lowerASCII(g.Email) == lowerASCII(verifiedEmail)
	}
	return slices.Contains(groups, g.Group)
}

// lowerASCII leaves other letters alone, because Unicode folding equates different addresses.
func lowerASCII(text string) string {
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			return r - 'A' + 'a'
		}
		return r
	}, text)
}

// resolveGrant returns the highest role of a user, with the stacks granted for that role. Lower
// roles add no stacks, because the user would hold the higher role on them.
func resolveGrant(grants []Grant, groups []string, verifiedEmail string) (Grant, bool) {
	for _, role := range []string{"admin", "operator", "viewer"} {
		var stacks []string
		for _, g := range grants {
			if g.Role != role || !g.matches(groups, verifiedEmail) {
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
