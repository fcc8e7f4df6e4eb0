package api

import (
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// The operations and routes of secret stores and identity tokens.
var (
	StoreSet     = newAction("store.set", RoleAdmin, clusterScope, validateStore)
	StoreRemove  = newAction[StoreRequest]("store.remove", RoleAdmin, clusterScope, nil)
	StoreRefresh = newAction[StoreRequest]("store.refresh", RoleAdmin, clusterScope, nil)
	ListStores   = newEndpoint[struct{}, []StoreInfo]("GET /v1/stores", RoleAdmin, clusterScope,
		"List the secret stores and the paths that stacks read")

	IdentitySet    = newAction("identity.set", RoleAdmin, clusterScope, validateIdentity)
	IdentityRemove = newAction[struct{}]("identity.remove", RoleAdmin, clusterScope, nil)
	IdentityShow   = newEndpoint[struct{}, IdentityInfo]("GET /v1/identity", RoleViewer, clusterScope,
		"Show the issuer of identity tokens and its public keys")
	SignIdentity = newEndpoint[IdentityRequest, IdentityTokens]("POST /v1/node/identity", roleNode, clusterScope,
		"Sign the identity tokens of a task of the calling node")
)

// The kinds of secret stores.
const (
	StoreVault   = "vault" // also OpenBao
	StoreHTTP    = "http"
	StoreCommand = "command"
)

const maxStoreGrants = 1000

// StoreGrant lets a source read a path, or all paths below one if it ends in /*.
type StoreGrant struct {
	Source string `json:"source"`
	Path   string `json:"path"`
}

// StoreSettings is the part of a secret store that is not secret.
type StoreSettings struct {
	Name      string            `json:"name"`
	Kind      string            `json:"kind"`
	URL       string            `json:"url,omitempty"`
	AllowHTTP bool              `json:"allowHTTP,omitzero"`
	Namespace string            `json:"namespace,omitempty"` // of Vault
	Refresh   manifest.Duration `json:"refresh"`             // of values without a lease
	Allow     []StoreGrant      `json:"allow,omitempty"`
}

// StoreSpec defines a secret store.
type StoreSpec struct {
	StoreSettings
	Token Word   `json:"token,omitempty"`
	CA    string `json:"ca,omitempty"`
}

// StoreRequest names a secret store.
type StoreRequest struct {
	Name   string `json:"name"`
	Rotate bool   `json:"rotate,omitzero"` // a refresh also replaces leased credentials
	// DropKeys names the keys whose removal from the store a refresh accepts.
	DropKeys []string `json:"dropKeys,omitempty"`
}

// StoreInfo is a secret store with its users.
type StoreInfo struct {
	StoreSettings
	Error string          `json:"error,omitempty"` // about its token
	Reads []StoreReadInfo `json:"reads"`
}

// StoreReadInfo is the status of a path that a stack reads.
type StoreReadInfo struct {
	Source  string    `json:"source"`
	Stack   string    `json:"stack"`
	Path    string    `json:"path"`
	Changed time.Time `json:"changed,omitzero"` // when the values last changed; zero if there are none
	Expires time.Time `json:"expires,omitzero"` // of the current lease
	Retired int       `json:"retired,omitzero"` // earlier leases that are not revoked yet
	Error   string    `json:"error,omitempty"`
}

var (
	storeName   = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,62}$`)
	headerValue = regexp.MustCompile(`^[[:print:]]*$`)
)

// parseBaseURL accepts an HTTP or HTTPS URL to which a path can be appended.
func parseBaseURL(text string) (*url.URL, bool) {
	u, err := url.Parse(text)
	return u, err == nil && len(text) <= 2048 && (u.Scheme == "https" || u.Scheme == "http") && u.Hostname() != "" &&
		u.User == nil && !strings.ContainsAny(text, "?#")
}

func validateStore(_ Operation, s StoreSpec) error {
	for _, g := range s.Allow {
		if g.Source == "" || IsPreviewSource(g.Source) || len(g.Source) > 100 ||
			!manifest.IsStorePath(strings.TrimSuffix(g.Path, "/*")) {
			return Invalidf("invalid --allow %.80q; use SOURCE=PATH or SOURCE=PATH/*, where PATH has %s",
				g.Source+"="+g.Path, manifest.StorePathSyntax)
		}
	}
	switch {
	case !storeName.MatchString(s.Name):
		return Invalidf("invalid store name %.80q; use at most 63 lowercase letters, digits, - and _", s.Name)
	case len(s.Allow) > maxStoreGrants:
		return Invalidf("a store has at most %d --allow rules; use PATH/*", maxStoreGrants)
	case s.Refresh.Std() < time.Second:
		return Invalidf("--refresh must be at least 1s")
	case s.Kind != StoreVault && s.Kind != StoreHTTP && s.Kind != StoreCommand:
		return Invalidf("unknown --kind %.80q; use vault, http or command", s.Kind)
	case s.Namespace != "" && (s.Kind != StoreVault || !manifest.IsStorePath(s.Namespace)):
		return Invalidf("--namespace needs --kind vault and a name such as team/a")
	case s.Kind == StoreCommand && s.URL+string(s.Token)+s.CA != "":
		return Invalidf("a command store has no URL, token or CA; its program is the servers' --store-command")
	case s.Kind == StoreCommand:
		return nil
	}
	u, ok := parseBaseURL(s.URL)
	if !ok {
		return Invalidf("the store needs a URL such as https://vault.example.org:8200, without credentials or a query")
	}
	addr, _ := netip.ParseAddr(u.Hostname())
	switch {
	case u.Scheme == "http" && !addr.IsLoopback() && !s.AllowHTTP:
		return Invalidf("secrets would cross the network in clear text; use https, or add --allow-http")
	case s.Kind == StoreVault && s.Token == "":
		return Invalidf("Vault needs a token; add --token-file")
	case len(s.Token) > 8192 || !headerValue.MatchString(string(s.Token)):
		return Invalidf("the token must be one line of at most 8192 ASCII characters")
	case s.CA != "" && !outbound.HasCertificate(s.CA):
		return Invalidf("--ca-file has no PEM certificate")
	}
	return nil
}

// IdentitySettings configure the issuer of identity tokens.
type IdentitySettings struct {
	Issuer string `json:"issuer"`
	Listen string `json:"listen,omitempty"` // address on which each server serves OIDC discovery
}

// IdentitySpec sets the issuer of identity tokens.
type IdentitySpec struct {
	IdentitySettings
	RotateKey bool `json:"rotateKey,omitzero"`
}

// IdentityInfo is the issuer with its public keys, newest first. It is a valid JSON Web Key Set.
type IdentityInfo struct {
	IdentitySettings
	Keys []IdentityKey `json:"keys"`
}

// IdentityKey is a public RSA key as a JSON Web Key.
type IdentityKey struct {
	ID        string `json:"kid"`
	Type      string `json:"kty"`
	Algorithm string `json:"alg"`
	Use       string `json:"use"`
	N         string `json:"n"`
	E         string `json:"e"`
}

// IdentityRequest names the container whose tokens a node asks for.
type IdentityRequest struct {
	Task      string `json:"task"`
	Container string `json:"container"`
}

// IdentityTokens holds signed tokens by file name.
type IdentityTokens struct {
	Files map[string]Word `json:"files"`
}

func validateIdentity(_ Operation, s IdentitySpec) error {
	if _, ok := parseBaseURL(s.Issuer); !ok || strings.HasSuffix(s.Issuer, "/") {
		return Invalidf("the issuer must be a URL such as https://id.example.org, without a query or a final /")
	}
	host, port, _ := net.SplitHostPort(s.Listen) // empty after an error
	number, _ := strconv.Atoi(port)
	if s.Listen != "" && (number < 1 || number > 65535 || host != "" && net.ParseIP(host) == nil) {
		return Invalidf("invalid --listen %.80q; use :PORT or IP:PORT", s.Listen)
	}
	return nil
}
