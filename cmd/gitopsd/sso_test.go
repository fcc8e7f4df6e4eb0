package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc/oidctest"
	"github.com/spf13/pflag"

	"github.com/gitopsd/gitopsd/cluster/api/web"
)

// mockProvider is an OIDC provider that rejects the scopes that it does not list.
type mockProvider struct {
	scopes   string // empty: it lists none, and requires groups
	claims   string // JSON members of the ID token
	userInfo string // JSON members of the user info
	isTLS    bool
}

func (m mockProvider) start(t *testing.T) *httptest.Server {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	mux := http.NewServeMux()
	server := httptest.NewUnstartedServer(mux)
	mux.Handle("/keys", &oidctest.Server{
		PublicKeys: []oidctest.PublicKey{{PublicKey: key.Public(), KeyID: "1", Algorithm: "ES256"}},
	})
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		scopes, _ := json.Marshal(strings.Fields(m.scopes))
		fmt.Fprintf(w, `{"issuer": %q, "authorization_endpoint": "%[1]s/auth", "token_endpoint": "%[1]s/token",
			"jwks_uri": "%[1]s/keys", "userinfo_endpoint": "%[1]s/info", "scopes_supported": %s,
			"id_token_signing_alg_values_supported": ["ES256"]}`, server.URL, scopes)
	})
	mux.HandleFunc("/auth", func(w http.ResponseWriter, r *http.Request) {
		reply := url.Values{"state": {r.FormValue("state")}, "code": {r.FormValue("nonce")}}
		wanted, listed := strings.Fields(r.FormValue("scope")), strings.Fields(m.scopes)
		hasUnlisted := len(listed) > 0 && slices.ContainsFunc(wanted, func(s string) bool { return !slices.Contains(listed, s) })
		lacksGroups := (len(listed) == 0 || slices.Contains(listed, "groups")) && !slices.Contains(wanted, "groups")
		if hasUnlisted || lacksGroups {
			reply.Set("error", "invalid_scope")
			reply.Set("error_description", "Invalid scopes: "+r.FormValue("scope"))
		}
		fmt.Fprint(w, r.FormValue("redirect_uri"), "?", reply.Encode())
	})
	mux.HandleFunc("/token", func(w http.ResponseWriter, r *http.Request) {
		claims := fmt.Sprintf(`{%s "iss": %q, "aud": "ui", "sub": "7", "exp": %d, "nonce": %q}`,
			m.claims, server.URL, time.Now().Add(time.Hour).Unix(), r.FormValue("code"))
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token": "a", "id_token": %q}`, oidctest.SignIDToken(key, "1", "ES256", claims))
	})
	mux.HandleFunc("/info", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, `{%s "sub": "7"}`, m.userInfo) })
	if m.isTLS {
		server.StartTLS()
	} else {
		server.Start()
	}
	t.Cleanup(server.Close)
	return server
}

// signIn installs the flags, signs in, and returns the user with their rights, or the log.
func (m mockProvider) signIn(t *testing.T, flags []string) string {
	provider := m.start(t)
	t.Chdir(t.TempDir())
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(os.WriteFile("secret", []byte("secret"), 0o600))
	if m.isTLS {
		check(os.WriteFile("ca.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: provider.Certificate().Raw}), 0o600))
	}
	install, run := pflag.NewFlagSet("", pflag.ContinueOnError), pflag.NewFlagSet("", pflag.ContinueOnError)
	var o uiOptions
	new(uiOptions).addFlags(install)
	o.addFlags(run)
	check(install.Parse(append(flags, "--ui-oidc-issuer", provider.URL, "--ui-oidc-client-id", "ui")))
	settings, err := settingsOf(install)
	check(err)
	install.Visit(func(f *pflag.Flag) { check(run.Set(f.Name, settings[variableName(f.Name)])) })
	t.Chdir(filepath.Dir(t.TempDir())) // the service has another directory

	config, err := o.oidc()
	if err != nil {
		return err.Error()
	}
	var result strings.Builder
	config.User = func(name string, g web.Grant) web.User {
		fmt.Fprint(&result, name, " is ", g.Role, g.Stacks)
		return web.User{Name: name}
	}
	origin := &url.URL{Scheme: "http", Host: "127.0.0.1:7480"}
	ui := web.New(web.Config{URL: origin, OIDC: config, Logger: slog.New(slog.NewTextHandler(&result, nil))})
	start, reply := httptest.NewRecorder(), httptest.NewRecorder()
	ui.ServeHTTP(start, httptest.NewRequest(http.MethodGet, origin.String()+"/auth/oidc", nil))
	if target := start.Header().Get("Location"); strings.HasPrefix(target, provider.URL) {
		provider.Config.Handler.ServeHTTP(reply, httptest.NewRequest(http.MethodGet, target, nil))
		callback := httptest.NewRequest(http.MethodGet, reply.Body.String(), nil)
		callback.Header.Set("Cookie", strings.Split(start.Header().Get("Set-Cookie"), ";")[0])
		ui.ServeHTTP(httptest.NewRecorder(), callback)
	}
	return result.String()
}

func TestSingleSignOn(t *testing.T) {
	page, err := os.ReadFile("../../docs/guides/single-sign-on.md")
	if err != nil {
		t.Fatal(err)
	}
	recipe := func(provider string) string {
		m := regexp.MustCompile("(?s)## " + provider + "\n.*?gitopsd install(.*?)```").FindSubmatch(page)
		if m == nil {
			t.Fatalf("the guide has no recipe for %s", provider)
		}
		return strings.NewReplacer("\\\n", " ", "'", "").Replace(string(m[1]))
	}
	const (
		basic    = "openid profile email"
		ann      = `"email": "ann@example.org",`
		verified = ann + `"email_verified": true,`
		byClaim  = "--ui-oidc-groups-claim email --ui-oidc-group ann@example.org=admin"
		byUser   = "--ui-oidc-user ann@example.org=admin"
		byGroup  = "--ui-oidc-group ops=admin"
		inOps    = `"groups": ["ops"],`
	)
	offer := func(claims string) mockProvider { return mockProvider{scopes: basic + " groups", claims: claims} }
	for name, c := range map[string]struct {
		provider    mockProvider
		flags, want string
	}{
		"Keycloak": {
			mockProvider{scopes: basic + " roles", claims: `"preferred_username": "ann", "realm_access": {"roles": ["x", "ops"]},`},
			recipe("Keycloak"), "oidc:ann is admin[]",
		},
		"Authentik": {mockProvider{scopes: basic, claims: inOps + ann}, recipe("Authentik"), "is admin[]"},
		"Google":    {mockProvider{scopes: basic, claims: verified}, recipe("Google"), "oidc:ann@example.org is admin[]"},
		"Google Workspace": {
			mockProvider{scopes: basic, claims: `"email": "bob@example.org", "email_verified": true, "hd": "example.org",`},
			recipe("Google"), "is viewer[]",
		},
		"groups are offered":   {offer(inOps), byGroup, "is admin[]"},
		"no scopes are listed": {mockProvider{claims: inOps}, byGroup, "is admin[]"},
		"explicit scopes":      {mockProvider{scopes: basic}, byGroup + " --ui-oidc-scopes groups", "Invalid scopes: openid groups"},
		"dots in a claim": {
			offer(`"https://example.org/groups": ["ops"],`), byGroup + " --ui-oidc-groups-claim https://example.org/groups", "is admin[]",
		},
		"dots in a nested claim": {offer(`"a": {"b.c": {"d": ["ops"]}},`), byGroup + " --ui-oidc-groups-claim a.b.c.d", "is admin[]"},
		"LDAP name": {
			offer(`"groups": ["cn=admins,ou=groups"],`), "--ui-oidc-group x=admin,cn=admins,ou=groups=operator:shop,y=admin", "is operator[shop]",
		},
		"LDAP name that contains a role": {
			offer(`"groups": ["cn", "cn=admin,dc=org"],`), "--ui-oidc-group cn=admin,dc=org=viewer", "is viewer[]",
		},
		"quoted commas":              {offer(`"groups": ["a,b"],`), `--ui-oidc-group "a,b=viewer"`, "is viewer[]"},
		"mistyped role":              {offer(inOps), "--ui-oidc-group dev=admn,ops=viewer", "write GROUP=ROLE"},
		"private CA":                 {mockProvider{claims: inOps, isTLS: true}, byGroup + " --ui-oidc-ca-file ca.pem", "is admin[]"},
		"unknown CA":                 {mockProvider{claims: inOps, isTLS: true}, byGroup, "unknown authority"},
		"no certificate":             {offer(inOps), byGroup + " --ui-oidc-ca-file secret", "no PEM certificate"},
		"verified claim":             {offer(verified), byClaim, "is admin[]"},
		"unverified claim":           {offer(ann + `"email_verified": false,`), byClaim, "not verified"},
		"unverified user":            {offer(ann + `"email_verified": "false",`), byUser, "not verified"},
		"verification is not stated": {offer(ann), byUser, "not verified"},
		"unverified name":            {offer(inOps + ann), byGroup, "oidc:7 is admin[]"},
		"capitals":                   {offer(`"email": "Ann@example.org", "email_verified": "true",`), byUser, "is admin[]"},
		"similar letter":             {offer(`"email": "\u212aim@example.org", "email_verified": true,`), "--ui-oidc-user kim@example.org=admin", "matches"},
		"group named like a user":    {offer(`"groups": ["ann@example.org"],`), byUser, "matches"},
		"address in the user info":   {mockProvider{claims: inOps, userInfo: verified}, byUser, "is admin[]"},
		"another address in the user info": {
			mockProvider{claims: `"email": "bob@example.org", "email_verified": true,`, userInfo: ann}, byUser, "not verified",
		},
	} {
		t.Run(name, func(t *testing.T) {
			if got := c.provider.signIn(t, strings.Fields(c.flags)); !strings.Contains(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
