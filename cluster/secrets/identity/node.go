package identity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/renameio/v2"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/clip"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	checkInterval = 2 * time.Second
	callTimeout   = 5 * time.Second
)

func (s service) isServer(v *state.View) bool {
	e, _ := v.Nodes.Get(s.ID)
	return e.Value.Role != state.RoleWorker
}

// request signs on this node if it is a server, and otherwise asks each server in turn.
func (s service) request(ctx context.Context, v *state.View, q api.IdentityRequest) (api.IdentityTokens, error) {
	if s.isServer(v) {
		return s.sign(s.ID, q)
	}
	failure := errors.New("no server is reachable")
	for id, node := range v.Nodes.All() {
		if node.Value.Role == state.RoleWorker || node.Value.Gone != nil {
			continue
		}
		client, err := s.Peers.Client(id)
		if err != nil {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		tokens, err := api.SignIdentity.Call(ctx, client, q)
		if cancel(); err == nil {
			return tokens, nil
		}
		failure = err
	}
	return api.IdentityTokens{}, failure
}

// usedUp returns the largest part of its lifetime that a token in dir has used. Without the token, it is 1.
func usedUp(dir string, tokens []manifest.IdentityToken) (part float64) {
	for _, t := range tokens {
		info, err := os.Stat(filepath.Join(dir, t.Name))
		if err != nil || time.Since(info.ModTime()) < -clockSkew {
			return 1
		}
		part = max(part, float64(time.Since(info.ModTime()))/float64(t.TTL))
	}
	return part
}

// writeTokens gives a new container its tokens. One that restarts while no server answers keeps those that are valid.
func (s service) writeTokens(ctx context.Context, task string, c *manifest.Container) error {
	if s.View().Tasks.Ref(task) == nil { // the rehearsal of a restore has no identity
		return nil
	}
	if err := s.renew(ctx, task, c); err != nil && usedUp(s.Worker.IdentityDir(task, c.Name), c.Identity) >= 1 {
		return fmt.Errorf("get an identity token: %w", err)
	}
	return nil
}

func (s service) renew(ctx context.Context, task string, c *manifest.Container) error {
	tokens, err := s.request(ctx, s.View(), api.IdentityRequest{Task: task, Container: c.Name})
	if err != nil {
		return err
	}
	dir := s.Worker.IdentityDir(task, c.Name)
	for _, t := range c.Identity {
		if tokens.Files[t.Name] == "" {
			return fmt.Errorf("the server did not sign %s", t.Name)
		}
		err := renameio.WriteFile(filepath.Join(dir, t.Name), []byte(tokens.Files[t.Name]), 0o444,
			renameio.WithTempDir(dir), renameio.WithStaticPermissions(0o444))
		if err != nil {
			return err
		}
	}
	return nil
}

// renewAll renews the tokens that have used half of their lifetime. It returns the first failure.
func (s service) renewAll(ctx context.Context, v *state.View) (failure error) {
	for id, e := range v.Tasks.All() {
		if e.Value.Node != s.ID {
			continue
		}
		for _, c := range requesters(v, e.Value) {
			dir := s.Worker.IdentityDir(id, c.Name)
			exists := func() bool { _, err := os.Stat(dir); return err == nil }
			if !exists() || usedUp(dir, c.Identity) < 0.5 {
				continue
			}
			if err := s.renew(ctx, id, c); err != nil && failure == nil && exists() {
				failure = fmt.Errorf("cannot renew the identity tokens of %s: %w", id, err)
			}
		}
	}
	return failure
}

// run renews the tokens of this node's tasks, and on a server also serves discovery.
func (s service) run(ctx context.Context, _ control.State) error {
	var d discovery
	defer d.close()
	var isUsed bool
	work := periodic.Work{Name: "identity-tokens", Log: s, WakesOn: func(*state.View, uint64) bool { return !isUsed }}
	return work.Run(ctx, func(ctx context.Context, v *state.View) (time.Duration, error) {
		issuer, isSet := issuers.Get(v, singleton)
		address := issuer.Value.Listen
		if !s.isServer(v) {
			address = ""
		}
		failure := d.listen(address, s.State)
		if isUsed = isSet; !isUsed {
			return 0, nil
		}
		s.report(ctx, cmp.Or(s.renewAll(ctx, v), failure))
		return checkInterval, nil
	})
}

// report records the start and the end of a failure. The next check repeats a report that is lost.
func (s service) report(ctx context.Context, failure error) {
	records := failures.OnNode(s.ID)
	old, exists := records.Get(s.View(), singleton)
	if exists == (failure != nil) {
		return
	}
	change := records.Delete(singleton, old.Version)
	if failure != nil {
		s.Logger.Warn("identity tokens are failing", "err", failure)
		change = records.Set(singleton, clip.FirstLine(failure.Error(), maxFailure))
	}
	ctx, cancel := context.WithTimeout(ctx, checkInterval)
	defer cancel()
	_, _ = s.Propose(ctx, state.Command{Actor: "identity", Items: []state.Item{{change}}})
}

// discovery is the HTTP server for the issuer's public documents.
type discovery struct {
	address string
	server  *http.Server
	done    chan struct{}
}

func (d *discovery) close() {
	if d.server != nil {
		_ = d.server.Close()
		<-d.done
	}
	*d = discovery{}
}

func (d *discovery) listen(address string, s control.State) error {
	if address == d.address {
		return nil
	}
	if d.close(); address == "" {
		return nil
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return fmt.Errorf("cannot serve OIDC discovery: %w", err)
	}
	server, done := &http.Server{
		Handler:     http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serve(w, r, s.View()) }),
		ReadTimeout: callTimeout, WriteTimeout: callTimeout, MaxHeaderBytes: 16 << 10,
	}, make(chan struct{})
	go func() {
		defer close(done)
		_ = server.Serve(listener) // ends with Close
	}()
	*d = discovery{address, server, done}
	return nil
}

func serve(w http.ResponseWriter, r *http.Request, v *state.View) {
	e, isSet := issuers.Get(v, singleton)
	issuer, _ := url.Parse(e.Value.Issuer) // validated by the API
	// A proxy may or may not strip the issuer's path.
	is := func(path string) bool {
		return isSet && slices.Contains([]string{path, issuer.Path + path}, r.URL.Path)
	}
	var document map[string]any
	switch {
	case is("/.well-known/openid-configuration"):
		document = map[string]any{
			"issuer": e.Value.Issuer, "jwks_uri": e.Value.Issuer + "/keys",
			"response_types_supported": []string{"id_token"}, "subject_types_supported": []string{"public"},
			"id_token_signing_alg_values_supported": []string{"RS256"},
		}
	case is("/keys"):
		document = map[string]any{"keys": e.Value.Keys}
	default:
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(manifest.Canonical(document)) // the client may be gone
}
