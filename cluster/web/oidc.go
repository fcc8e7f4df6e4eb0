package web

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/url"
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
	GroupsClaim  string
	Grants       []Grant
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
		return errors.New("--ui-oidc-issuer needs --ui-oidc-client-id and at least one --ui-oidc-group")
	}
	return nil
}

func providerContext(r *http.Request) context.Context {
	return oidc.ClientContext(r.Context(), &http.Client{Timeout: providerTimeout})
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
		RedirectURL: s.cfg.URL.String() + callbackPath, Scopes: append([]string{oidc.ScopeOpenID}, o.Scopes...),
	}, nil
}

func (s *Server) startOIDC(w http.ResponseWriter, r *http.Request) {
	_, client, err := s.discover(providerContext(r))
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
		s.failOIDC(w, r, "provider", fmt.Errorf("the provider responded with %.100q", refusal))
		return
	}
	c, err := s.exchange(providerContext(r), query.Get("code"), login[1], login[2])
	if err != nil {
		s.failOIDC(w, r, "provider", err)
		return
	}
	name := fmt.Sprintf("oidc:%.90s", cmp.Or(c.text("preferred_username"), c.text("email"), c.text("sub")))
	groups := c.list(s.cfg.OIDC.GroupsClaim)
	grant, ok := resolveGrant(s.cfg.OIDC.Grants, groups)
	if !ok {
		s.failOIDC(w, r, "groups", fmt.Errorf("no --ui-oidc-group matches the groups %q of %s", groups, name))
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
	if err := id.Claims(&c); err != nil || c[s.cfg.OIDC.GroupsClaim] != nil || provider.UserInfoEndpoint() == "" {
		return c, err
	}
	info, err := provider.UserInfo(ctx, oauth2.StaticTokenSource(token))
	if err != nil {
		return nil, fmt.Errorf("read the user's groups: %w", err)
	}
	if info.Subject != id.Subject {
		return nil, errors.New("the user info belongs to another user")
	}
	err = info.Claims(&c)
	return c, err
}

type claims map[string]any

func (c claims) text(name string) string {
	text, _ := c[name].(string)
	return text
}

// list returns a claim that is a string or a list of strings.
func (c claims) list(name string) (texts []string) {
	values, isList := c[name].([]any)
	if !isList {
		values = []any{c[name]}
	}
	for _, value := range values {
		if text, ok := value.(string); ok {
			texts = append(texts, text)
		}
	}
	return texts
}
