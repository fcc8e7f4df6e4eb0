package web

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
)

const (
	callbackPath    = "/auth/callback"
	loginLifetime   = 10 * time.Minute
	providerTimeout = 10 * time.Second
)

// OIDC configures single sign-on with the authorization code flow and PKCE.
type OIDC struct {
	Issuer       string
	ClientID     string
	ClientSecret string   // empty for a public client
	Scopes       []string // in addition to openid
	// OptionalScopes are requested unless the provider lists its scopes without them.
	OptionalScopes []string
	GroupsClaim    string // dots select a nested claim
	Grants         []Grant
	RootCAs        *x509.CertPool // nil selects the system's
	// User returns the user with a name and the rights of a grant.
	User func(name string, grant Grant) User

	provider atomic.Pointer[oidc.Provider]
}

// Check validates the settings without contacting the provider, which may run on this cluster.
func (o *OIDC) Check() error {
	if u, err := url.Parse(o.Issuer); err != nil || !isSecureURL(u) {
		return errors.New("--ui-oidc-issuer: must be an https URL, or an http URL on loopback")
	}
	if o.ClientID == "" || len(o.Grants) == 0 {
		return errors.New("--ui-oidc-issuer needs --ui-oidc-client-id and at least one --ui-oidc-group or --ui-oidc-user")
	}
	return nil
}

func (o *OIDC) providerContext(r *http.Request) context.Context {
	return oidc.ClientContext(r.Context(), &http.Client{Timeout: providerTimeout, Transport: &http.Transport{
		Proxy:             http.ProxyFromEnvironment,
		TLSClientConfig:   &tls.Config{RootCAs: o.RootCAs, MinVersion: tls.VersionTLS12},
		ForceAttemptHTTP2: true,
		DisableKeepAlives: true, // the transport lasts for one sign-in
	}})
}

func (o *OIDC) scopesFor(provider *oidc.Provider) []string {
	var offered struct {
		Scopes []string `json:"scopes_supported"`
	}
	_ = provider.Claims(&offered) // an invalid list counts as none
	scopes := append([]string{oidc.ScopeOpenID}, o.Scopes...)
	for _, scope := range o.OptionalScopes {
		if len(offered.Scopes) == 0 || slices.Contains(offered.Scopes, scope) {
			scopes = append(scopes, scope)
		}
	}
	return scopes
}

// needsUserInfo reports whether an ID token lacks a claim that the grants depend on.
func (o *OIDC) needsUserInfo(c claims) bool {
	mapsUsers := slices.ContainsFunc(o.Grants, func(g Grant) bool { return g.Email != "" })
	return c.lookup(o.GroupsClaim) == nil || (mapsUsers || o.GroupsClaim == emailClaim) && c[verifiedClaim] == nil
}

// discover fetches the provider's configuration on first use.
func (s *Server) discover(ctx context.Context) (provider *oidc.Provider, client *oauth2.Config, err error) {
	o := s.cfg.OIDC
	if provider = o.provider.Load(); provider == nil {
		if provider, err = oidc.NewProvider(ctx, o.Issuer); err != nil {
			return nil, nil, fmt.Errorf("discover the provider: %w", err)
		}
		o.provider.Store(provider)
	}
	return provider, &oauth2.Config{
		ClientID: o.ClientID, ClientSecret: o.ClientSecret, Endpoint: provider.Endpoint(),
		RedirectURL: s.cfg.URL.String() + callbackPath, Scopes: o.scopesFor(provider),
	}, nil
}

func (s *Server) startOIDC(w http.ResponseWriter, r *http.Request) {
	_, client, err := s.discover(s.cfg.OIDC.providerContext(r))
	if err != nil {
		s.failOIDC(w, r, "provider", err)
		return
	}
	state, nonce, verifier := rand.Text(), rand.Text(), oauth2.GenerateVerifier()
	cookie := s.cookie("login", state+"."+nonce+"."+verifier, loginLifetime)
	cookie.SameSite = http.SameSiteLaxMode // the callback comes from the provider's site
	http.SetCookie(w, cookie)
	target := client.AuthCodeURL(state, oidc.Nonce(nonce), oauth2.S256ChallengeOption(verifier))
	http.Redirect(w, r, target, http.StatusSeeOther)
}

func (s *Server) finishOIDC(w http.ResponseWriter, r *http.Request) {
	login, query := strings.Split(s.cookieValue(r, "login"), "."), r.URL.Query()
	http.SetCookie(w, s.cookie("login", "", -time.Second))
	if len(login) != 3 || login[0] != query.Get("state") {
		s.failOIDC(w, r, "expired", errors.New("the state does not match the login cookie"))
		return
	}
	if refusal := query.Get("error"); refusal != "" {
		s.failOIDC(w, r, "provider",
			fmt.Errorf("the provider responded with %.100q: %.500q", refusal, query.Get("error_description")))
		return
	}
	c, err := s.exchange(s.cfg.OIDC.providerContext(r), query.Get("code"), login[1], login[2])
	if err != nil {
		s.failOIDC(w, r, "provider", err)
		return
	}
	remark := ""
	if address := c.dropUnverifiedEmail(); address != "" {
		remark = fmt.Sprintf("; the provider has not verified the address %.100q", address)
	}
	name := fmt.Sprintf("oidc:%.90s", cmp.Or(c.text("preferred_username"), c.text(emailClaim), c.text("sub")))
	groups := c.list(s.cfg.OIDC.GroupsClaim)
	grant, ok := resolveGrant(s.cfg.OIDC.Grants, groups, c.text(emailClaim))
	if !ok {
		s.failOIDC(w, r, "groups",
			fmt.Errorf("no --ui-oidc-group or --ui-oidc-user matches %s with the groups %q%s", name, groups, remark))
		return
	}
	http.Redirect(w, r, s.Link(s.cfg.OIDC.User(name, grant)), http.StatusSeeOther)
}

// failOIDC logs the cause and passes only a code to the page, so that a link cannot put text there.
func (s *Server) failOIDC(w http.ResponseWriter, r *http.Request, code string, err error) {
	s.cfg.Logger.Warn("single sign-on failed", "error", err)
	http.Redirect(w, r, "/#/sign-in?error="+code, http.StatusSeeOther)
}

// exchange redeems an authorization code and returns the verified claims.
func (s *Server) exchange(ctx context.Context, code, nonce, verifier string) (claims, error) {
	provider, client, err := s.discover(ctx)
	if err != nil {
		return nil, err
	}
	token, err := client.Exchange(ctx, code, oauth2.VerifierOption(verifier))
	if err != nil {
		return nil, fmt.Errorf("redeem the authorization code: %w", err)
	}
	raw, _ := token.Extra("id_token").(string)
	id, err := provider.Verifier(&oidc.Config{ClientID: client.ClientID}).Verify(ctx, raw)
	if err != nil {
		return nil, fmt.Errorf("verify the ID token: %w", err)
	}
	if id.Nonce != nonce {
		return nil, errors.New("the ID token belongs to another login")
	}
	var c claims
	if err := id.Claims(&c); err != nil || !s.cfg.OIDC.needsUserInfo(c) || provider.UserInfoEndpoint() == "" {
		return c, err
	}
	info, err := provider.UserInfo(ctx, oauth2.StaticTokenSource(token))
	if err != nil {
		return nil, fmt.Errorf("read the user's groups: %w", err)
	}
	if info.Subject != id.Subject {
		return nil, errors.New("the user info belongs to another user")
	}
	var more claims
	err = info.Claims(&more)
	c.merge(more)
	return c, err
}
