package secrets

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/seal"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// login is a registry entry of Docker's config.json.
type login struct {
	Username      string `json:"username,omitempty"`
	Password      string `json:"password,omitempty"`
	IdentityToken string `json:"identitytoken,omitempty"`
}

// Login returns a registry's login in the format of Docker's config.json, or nil if there is none.
// The caller owns the bytes.
func (vt *Vault) Login(registry string) ([]byte, error) {
	e, ok := vt.View().Secrets.Get(api.LoginPrefix + registry)
	if !ok {
		return nil, nil
	}
	return vt.cfg.Key.Open(e.Value, vt.cfg.ID)
}

// SealLogin seals a registry login. Without a user, the password is an identity token.
func (vt *Vault) SealLogin(registry, user string, password []byte) (state.Secret, error) {
	entry := login{Username: user, Password: string(password)}
	if user == "" {
		entry = login{IdentityToken: string(password)}
	}
	return vt.SealJSON(api.LoginPrefix+registry, map[string]map[string]login{"auths": {registry: entry}})
}

// SealJSON encodes credentials and seals them to the recipients of name. It stores nothing.
func (vt *Vault) SealJSON(name string, value any) (state.Secret, error) {
	b, err := json.Marshal(value)
	if err != nil {
		return state.Secret{}, err
	}
	defer clear(b)
	sealed, err := seal.Seal(name, b, vt.Recipients(name))
	sealed.SetAt = vt.setTime()
	return sealed, err
}

// loginsFor returns the secret names under which the login for an image's registry may be stored.
func loginsFor(image string) []string {
	host, _, hasPath := strings.Cut(image, "/")
	isHost := strings.ContainsAny(host, ".:") || host == "localhost"
	if name := api.LoginPrefix + host; hasPath && isHost && !slices.Contains(dockerHubLogins, name) {
		return []string{name}
	}
	return dockerHubLogins
}

var dockerHubLogins = []string{
	api.LoginPrefix + "docker.io",
	api.LoginPrefix + "index.docker.io",
	api.LoginPrefix + "registry-1.docker.io",
}
