package sealedvalues

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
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
func (store *Store) Login(registry string) ([]byte, error) {
	e, ok := store.View().Secrets.Get(api.LoginPrefix + registry)
	if !ok {
		return nil, nil
	}
	return store.cfg.Key.Open(e.Value, store.cfg.ID)
}

// SealLogin seals a registry login. Without a user, the password is an identity token.
func (store *Store) SealLogin(registry string, scope team.Scope, user string, password []byte) (state.Secret, error) {
	entry := login{Username: user, Password: string(password)}
	if user == "" {
		entry = login{IdentityToken: string(password)}
	}
	name := scope.Key(api.LoginPrefix + registry)
	return store.SealJSON(name, map[string]map[string]login{"auths": {registry: entry}})
}

// SealJSON encodes credentials and seals them to the recipients of name. It stores nothing.
func (store *Store) SealJSON(name string, value any) (state.Secret, error) {
	b, err := json.Marshal(value)
	if err != nil {
		return state.Secret{}, err
	}
	defer clear(b)
	sealed, err := seal.Document(name, b, store.Recipients(name))
	sealed.SetAt = store.setTime()
	return sealed, err
}

// LoginFor returns the login that a source, or one of its stacks, may use for a registry: the stack's own, else the
// source's, else the cluster's. stack may be empty, and a preview uses the logins of its parent. An empty username with
// a password is an identity token, and both are empty if there is no login.
func (store *Store) LoginFor(source, stack, registry string) (username, password string, err error) {
	secret, _, ok := FindLogin(store.View(), registry, team.Scope{Source: source, Stack: stack})
	if !ok {
		return "", "", nil
	}
	var config map[string]map[string]login
	err = store.Decode(secret, &config)
	for _, entry := range config["auths"] { // there is one
		username, password = entry.Username, cmp.Or(entry.Password, entry.IdentityToken)
	}
	return username, password, err
}

// ScopedLogin is like [Store.Login] for the login that only a source or stack has.
func (store *Store) ScopedLogin(registry string, user team.Scope) ([]byte, error) {
	secret, scope, _ := FindLogin(store.View(), registry, user)
	if scope == (team.Scope{}) {
		return nil, nil
	}
	return store.Open(secret)
}

// FindLogin returns the sealed login with the narrowest scope that contains a user, and that scope.
func FindLogin(v *state.View, registry string, user team.Scope) (state.Secret, team.Scope, bool) {
	for _, key := range loginKeys(registry, user) {
		if e, ok := v.Secrets.Get(key); ok {
			_, scope := team.SplitKey(strings.TrimPrefix(key, api.LoginPrefix))
			return e.Value, scope, true
		}
	}
	return state.Secret{}, team.Scope{}, false
}

// loginKeys returns the secret names under which a user's login for a registry may be stored, narrowest first.
func loginKeys(registry string, user team.Scope) (keys []string) {
	names := []string{registry}
	if slices.Contains(dockerHub, registry) {
		names = dockerHub
	}
	source := team.Of(user.Source)
	for _, scope := range slices.Compact([]team.Scope{{Source: source, Stack: user.Stack}, {Source: source}, {}}) {
		for _, name := range names {
			keys = append(keys, scope.Key(api.LoginPrefix+name))
		}
	}
	return keys
}

// GuardedImages returns a test for the images that a login outside a user's reach may have pulled, or nil if there is
// no such login. A digest finds an image on a node under any name, so it always counts.
func GuardedImages(v *state.View, user team.Scope) func(image string) bool {
	var registries []string
	for key := range v.Secrets.Below(api.LoginPrefix) {
		if registry, scope := team.SplitKey(strings.TrimPrefix(key, api.LoginPrefix)); !scope.Contains(user) {
			registries = append(registries, RegistryOf(registry+"/"))
		}
	}
	if registries == nil {
		return nil
	}
	return func(image string) bool {
		return strings.Contains(image, "@") || slices.Contains(registries, RegistryOf(image))
	}
}

// RegistryOf returns the host of an image's registry, which is docker.io for Docker Hub.
func RegistryOf(image string) string {
	host, _, hasPath := strings.Cut(image, "/")
	isHost := strings.ContainsAny(host, ".:") || host == "localhost"
	if hasPath && isHost && !slices.Contains(dockerHub, host) {
		return host
	}
	return dockerHub[0]
}

var dockerHub = []string{"docker.io", "index.docker.io", "registry-1.docker.io"}
