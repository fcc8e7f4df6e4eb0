package web

import "maps"

const (
	emailClaim    = "email"
	verifiedClaim = "email_verified"
)

// claims are what an OIDC provider states about a user.
type claims map[string]any

func (c claims) text(name string) string {
	text, _ := c[name].(string)
	return text
}

// lookup returns a claim by its whole name, or else by a path with dots. Names along the path may have dots too.
func (c claims) lookup(path string) any {
	if value := c[path]; value != nil {
		return value
	}
	for i, r := range path {
		if inner, ok := c[path[:i]].(map[string]any); ok && r == '.' {
			if value := claims(inner).lookup(path[i+1:]); value != nil {
				return value
			}
		}
	}
	return nil
}

// list returns a claim that is a string or a list of strings.
func (c claims) list(path string) (texts []string) {
	claim := c.lookup(path)
	values, isList := claim.([]any)
	if !isList {
		values = []any{claim}
	}
	for _, value := range values {
		if text, ok := value.(string); ok {
			texts = append(texts, text)
		}
	}
	return texts
}

// merge adds other claims. A verification applies only to the address that it came with.
func (c claims) merge(other claims) {
	switch address := other.text(emailClaim); {
	case other[emailClaim] == nil:
		delete(other, verifiedClaim)
	case address == "" || address != c.text(emailClaim):
		delete(c, verifiedClaim)
	}
	maps.Copy(c, other)
}

// dropUnverifiedEmail removes and returns an address that the user may have chosen freely.
func (c claims) dropUnverifiedEmail() (address string) {
	isVerified, _ := c[verifiedClaim].(bool)
	if !isVerified && c.text(verifiedClaim) != "true" { // some providers send a string
		address = c.text(emailClaim)
		delete(c, emailClaim)
	}
	return address
}
