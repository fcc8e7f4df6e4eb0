// Package identity gives tasks signed tokens that name them, and publishes the keys by OIDC discovery.
//
// Only servers can open the signing key. A node asks one for the tokens of a task, and the server takes all claims
// from its own state. No token is logged, and signing needs no leader.
package identity

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"math/big"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	issuers  state.Records[api.IdentityInfo] = "identity"
	failures state.Records[string]           = "identity-failure" // of a node

	singleton  = "current"
	keyName    = ".identity/key"
	keyBits    = 2048
	maxFailure = 400         // bytes
	clockSkew  = time.Minute // by which a verifier's clock may be behind
)

func init() { state.Declare(issuers, failures) }

var encode = base64.RawURLEncoding.EncodeToString

var errNoIssuer = api.Conflictf("the cluster issues no identity tokens; an admin runs `gitopsctl identity set URL`")

type service struct{ feature.Host }

// New returns the feature. It is idle until an issuer is set.
func New(host feature.Host) feature.Feature {
	s := service{host}
	if host.Worker != nil {
		host.Worker.UseIdentity(s.writeTokens)
	}
	return feature.Feature{
		Controllers: []control.Controller{control.OnNode("identity", s.run)},
		Operations:  []feature.Operation{feature.On(api.IdentitySet, s.set), feature.On(api.IdentityRemove, remove)},
		Routes: []api.Route{
			api.IdentityShow.Handle(s.show),
			api.SignIdentity.Handle(func(ctx context.Context, _ api.Reader, q api.IdentityRequest) (api.IdentityTokens, error) {
				return s.sign(api.CallerOf(ctx).Node, q)
			}),
		},
		Notices: notices,
	}
}

func (s service) set(ctx context.Context, r feature.Request, spec api.IdentitySpec) (api.Result, error) {
	v := r.Leader.View()
	e, _ := issuers.Get(v, singleton)
	next := api.IdentityInfo{IdentitySettings: spec.IdentitySettings, Keys: e.Value.Keys}
	var changes state.Item
	if spec.RotateKey || len(next.Keys) == 0 || v.Secrets.Ref(keyName) == nil {
		key, err := rsa.GenerateKey(rand.Reader, keyBits)
		if err != nil {
			return api.Result{}, err
		}
		sealed, err := s.Secrets.SealJSON(keyName, x509.MarshalPKCS1PrivateKey(key))
		if err != nil {
			return api.Result{}, err
		}
		// The previous key stays published for the tokens that it signed.
		next.Keys = append([]api.IdentityKey{publicKey(key)}, next.Keys[:min(1, len(next.Keys))]...)
		changes = append(changes, state.Set(keyName, sealed))
	}
	return r.Commit(ctx, "identity tokens are issued as "+spec.Issuer,
		append(changes, issuers.Put(singleton, e.Version, next))...)
}

func publicKey(key *rsa.PrivateKey) api.IdentityKey {
	id := sha256.Sum256(key.N.Bytes())
	return api.IdentityKey{
		ID: encode(id[:12]), Type: "RSA", Algorithm: "RS256", Use: "sig",
		N: encode(key.N.Bytes()), E: encode(big.NewInt(int64(key.E)).Bytes()),
	}
}

func remove(ctx context.Context, r feature.Request, _ struct{}) (api.Result, error) {
	v := r.Leader.View()
	e, ok := issuers.Get(v, singleton)
	if !ok {
		return api.Result{}, errNoIssuer
	}
	for _, task := range v.Tasks.All() {
		if len(requesters(v, task.Value)) > 0 {
			return api.Result{}, api.Conflictf("stack %s uses identity tokens; remove them from gitops.yaml first",
				task.Value.Stack)
		}
	}
	changes := state.Item{issuers.Delete(singleton, e.Version)}
	if key, ok := v.Secrets.Get(keyName); ok {
		changes = append(changes, state.Delete[state.Secret](keyName, key.Version))
	}
	return r.Commit(ctx, "removed the issuer and its keys", changes...)
}

func (s service) show(context.Context, api.Reader, struct{}) (api.IdentityInfo, error) {
	e, ok := issuers.Get(s.View(), singleton)
	if !ok {
		return e.Value, errNoIssuer
	}
	return e.Value, nil
}

// requesters returns the containers of a task that have tokens, unless the task has ended.
func requesters(v *state.View, t state.Task) (out []*manifest.Container) {
	spec := v.Specs.Ref(t.Spec)
	r, _ := v.Reports.Get(t.ID)
	if spec == nil || r.Value.HasEnded() {
		return nil
	}
	for i := range spec.Value.Service.Containers {
		if c := &spec.Value.Service.Containers[i]; len(c.Identity) > 0 {
			out = append(out, c)
		}
	}
	return out
}

// claimsFor returns the claims of a container's tokens by file name, if the node may have them.
func claimsFor(v *state.View, node string, q api.IdentityRequest, now time.Time) (map[string]map[string]any, error) {
	issuer, ok := issuers.Get(v, singleton)
	if !ok {
		return nil, errNoIssuer
	}
	task, exists := v.Tasks.Get(q.Task)
	t := task.Value
	stack, _ := v.Stacks.Get(t.Stack)
	source := stack.Value.Source
	if !exists || t.Node != node || source == "" || api.IsPreviewSource(source) {
		return nil, api.Deniedf("", "node %s may not have the identity of task %.200q", v.NodeName(node), q.Task)
	}
	all := map[string]map[string]any{}
	for _, c := range requesters(v, t) {
		for i := 0; c.Name == q.Container && i < len(c.Identity); i++ {
			all[c.Identity[i].Name] = map[string]any{
				"iss": issuer.Value.Issuer, "aud": c.Identity[i].Audience,
				"sub": strings.Join([]string{source, t.Stack, t.Service}, ":"),
				"iat": now.Unix(), "nbf": now.Add(-clockSkew).Unix(), "exp": now.Add(c.Identity[i].TTL.Std()).Unix(),
				"source": source, "stack": t.Stack, "service": t.Service, "task": t.ID, "node": v.NodeName(node),
			}
		}
	}
	if len(all) == 0 {
		return nil, api.Conflictf("task %s has ended or requests no such token", t.ID)
	}
	return all, nil
}

// sign returns the tokens of a container for the node that asks.
func (s service) sign(node string, q api.IdentityRequest) (api.IdentityTokens, error) {
	out := api.IdentityTokens{Files: map[string]api.Word{}}
	all, err := claimsFor(s.View(), node, q, time.Now())
	if err != nil {
		return out, err
	}
	var der []byte
	if err := s.Secrets.OpenJSON(keyName, &der); err != nil {
		return out, err
	}
	defer clear(der)
	key, err := x509.ParsePKCS1PrivateKey(der)
	if err != nil {
		return out, err
	}
	signingKey := jose.SigningKey{Algorithm: jose.RS256, Key: jose.JSONWebKey{Key: key, KeyID: publicKey(key).ID}}
	signer, err := jose.NewSigner(signingKey, new(jose.SignerOptions).WithType("JWT"))
	if err != nil {
		return out, err
	}
	for name, claims := range all {
		claims["jti"] = rand.Text()
		token, err := jwt.Signed(signer).Claims(claims).Serialize()
		if err != nil {
			return out, err
		}
		out.Files[name] = api.Word(token)
	}
	return out, nil
}

func notices(v *state.View) (all []api.Notice) {
	if _, isSet := issuers.Get(v, singleton); !isSet {
		return nil
	}
	for id, node := range v.Nodes.All() {
		if e, ok := failures.OnNode(id).Get(v, singleton); ok {
			all = append(all, api.Notice{
				Node: node.Value.Name, Severity: api.SeverityError,
				Reason: state.Reason{ID: catalog.IdentityFailed, Message: "node " + node.Value.Name + " " + clip.FirstLine(e.Value, maxFailure)},
			})
		}
	}
	return all
}
