package web

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc/oidctest"
)

// startProvider runs an OIDC provider whose authorization code is the JSON of the claims to sign.
func startProvider(t *testing.T) (issuer string) {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	provider := &oidctest.Server{
		PublicKeys: []oidctest.PublicKey{{PublicKey: key.Public(), KeyID: "1", Algorithm: "ES256"}},
		Algorithms: []string{"ES256"},
	}
	mux := http.NewServeMux()
	mux.Handle("/", provider)
	mux.HandleFunc("/token", func(w http.ResponseWriter, r *http.Request) {
		id := oidctest.SignIDToken(key, "1", "ES256", r.FormValue("code"))
		writeJSON(w, http.StatusOK, map[string]string{"access_token": "a", "id_token": id})
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	provider.SetIssuer(server.URL)
	return server.URL
}

func TestOIDC(t *testing.T) {
	config := &OIDC{Issuer: startProvider(t), ClientID: "ui", GroupsClaim: "groups"}
	config.User = func(name string, g Grant) User { return testUser(fmt.Sprint(name, " ", g.Role, g.Stacks)) }
	for _, text := range []string{"all=viewer", "org:web=operator:shop+blog", "cn=db=operator:db", "ops=admin"} {
		grant, err := ParseGrant(text)
		if err != nil {
			t.Fatal(err)
		}
		config.Grants = append(config.Grants, grant)
	}
	s := newTestServer(config)
	for _, c := range []struct {
		changes claims
		want    string
	}{
		{nil, "oidc:7 viewer[]"},
		{claims{"groups": []string{"all", "org:web", "cn=db"}}, "operator[blog db shop]"},
		{claims{"groups": []string{"org:web", "ops"}}, "admin[]"},
		{claims{"groups": []string{"other"}}, "error=groups"},
		{claims{"groups": nil}, "error=groups"},
		{claims{"state": "other"}, "error=expired"},
		{claims{"nonce": "other"}, "error=provider"},
		{claims{"aud": "other"}, "error=provider"},
		{claims{"exp": 1}, "error=provider"},
	} {
		start := request(s, "GET", "/auth/oidc", "", nil)
		target, _ := url.Parse(start.Header().Get("Location"))
		all := claims{
			"iss": config.Issuer, "aud": "ui", "sub": "7", "exp": time.Now().Add(time.Hour).Unix(), "groups": "all",
			"nonce": target.Query().Get("nonce"), "state": target.Query().Get("state"),
		}
		maps.Copy(all, c.changes)
		code, _ := json.Marshal(all)
		query := url.Values{"state": {all.text("state")}, "code": {string(code)}}
		got := request(s, "GET", callbackPath+"?"+query.Encode(), "", sessionOf(start)).Header().Get("Location")
		if strings.Contains(got, "ticket=") {
			got = request(s, "GET", "/v1/whoami", "", sessionOf(followLink(s, got))).Body.String()
		}
		if !strings.HasSuffix(got, c.want) {
			t.Errorf("%v: got %q, want %q", c.changes, got, c.want)
		}
	}
}

func TestInvalidGrants(t *testing.T) {
	for _, text := range []string{"", "ops", "=admin", "ops=node", "ops=viewer:", "ops=viewer:a+", "ops=admin:shop"} {
		if grant, err := ParseGrant(text); err == nil {
			t.Errorf("%q was accepted as %+v", text, grant)
		}
	}
}
