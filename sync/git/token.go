package git

import "context"

// TokenIssuer supplies short-lived access tokens, such as those of a GitHub App. Its values must be
// pointers.
type TokenIssuer interface {
	Token(context.Context) (string, error)
}

// renewToken takes the credentials of the next request from the issuer, if there is one.
func (r *httpTransport) renewToken(ctx context.Context) error {
	isTrusted := r.base.Scheme == string(schemeHTTPS) || isLoopback(r.base.Hostname()) || r.spec.PlainHTTP
	if r.spec.Auth.Issuer == nil || !isTrusted {
		return nil
	}
	token, err := r.spec.Auth.Issuer.Token(ctx)
	if err != nil {
		return fail(AuthFailed, "cannot get an access token: "+err.Error(), "")
	}
	r.user = "x-access-token"
	r.password = token
	return nil
}
