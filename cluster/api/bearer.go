package api

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base32"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// AccessToken authenticates a user or program on another machine. The cluster stores only its hash:
//
//	gitopsa1-ROOT-SECRET-CHECK
//
// ROOT is the fingerprint of the root certificate that the client pins; the server does not use it. SECRET is 128
// random bits, and CHECK is a checksum against typing errors.
type AccessToken struct {
	Root   trust.Fingerprint
	secret [16]byte
}

const (
	tokenBegin  = "gitopsa1"
	tokenLength = len(tokenBegin) + 1 + hashLength + 1 + 26 + 1 + 7
)

// encoding matches that of package trust. It is for text that users read and type.
var encoding = base32.NewEncoding(hashLetters).WithPadding(base32.NoPadding)

// NewAccessToken creates a token that pins a root of the cluster. Pass its Hash as AccessSpec.Hash.
func NewAccessToken(root trust.Fingerprint) AccessToken {
	t := AccessToken{Root: root}
	_, _ = rand.Read(t.secret[:]) // never fails
	return t
}

// Word returns the token's text, including the secret. Anyone who reads it gains access.
func (t AccessToken) Word() string {
	body := strings.Join([]string{tokenBegin, t.Root.String(), encoding.EncodeToString(t.secret[:])}, "-")
	sum := sha256.Sum256([]byte(body))
	return body + "-" + encoding.EncodeToString(sum[:4])
}

// Hash returns what the Raft log stores about the token. It grants no access, because it is a hash of 128 random bits.
func (t AccessToken) Hash() string {
	sum := sha256.Sum256(t.secret[:])
	return encoding.EncodeToString(sum[:])
}

// ID returns the token's name in listings.
func (t AccessToken) ID() string { return accessID(t.Hash()) }

// String hides the secret.
func (t AccessToken) String() string { return "access token " + t.ID() }

// GoString hides the secret.
func (t AccessToken) GoString() string { return t.String() }

// ParseAccessToken reads a token as it is printed; white space around it does not matter. Errors never quote it.
func ParseAccessToken(word string) (AccessToken, error) {
	word = strings.TrimSpace(word)
	const again = "copy it again, or create a new one with `gitopsctl access create`"
	switch {
	case !strings.HasPrefix(word, tokenBegin+"-"):
		return AccessToken{}, errors.New("invalid access token: it must start with " + tokenBegin + "-: " + again)
	case len(word) != tokenLength:
		return AccessToken{}, fmt.Errorf("the access token has %d characters, not %d: %s", len(word), tokenLength, again)
	}
	var t AccessToken
	parts := strings.Split(word, "-")
	if len(parts) == 4 && t.Root.UnmarshalText([]byte(parts[1])) == nil {
		if secret, err := encoding.DecodeString(parts[2]); err == nil {
			copy(t.secret[:], secret)
		}
	}
	if subtle.ConstantTimeCompare([]byte(t.Word()), []byte(word)) == 0 { // a wrong checksum, or nonzero padding bits
		return AccessToken{}, errors.New("the access token has a checksum mismatch: " + again)
	}
	return t, nil
}

// bearer is the scheme of the Authorization header (RFC 6750).
const bearer = "Bearer"

// identify authenticates a caller without a role by the request's access token.
func (s *Server) identify(r *http.Request) (Caller, error) {
	scheme, word, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, bearer) {
		return Caller{}, newError(Stranger,
			"access token required: send the header Authorization: Bearer TOKEN; "+
				"an admin creates one with `gitopsctl access create`")
	}
	c, err := s.Authenticate(word)
	c.From = CallerOf(r.Context()).From
	return c, err
}

// Authenticate returns the caller that an access token belongs to.
func (s *Server) Authenticate(token string) (Caller, error) {
	t, err := ParseAccessToken(token)
	if err != nil {
		return Caller{}, newError(Stranger, err.Error())
	}
	v := s.cfg.Backend.View()
	e, _ := v.Access.Get(t.ID())
	if subtle.ConstantTimeCompare([]byte(e.Value.Hash), []byte(t.Hash())) == 0 {
		return Caller{}, unknownAccess(t.ID())
	}
	if err := s.checkToken(v, t.ID()); err != nil {
		return Caller{}, err
	}
	return Caller{Name: e.Value.Name, Role: Role(e.Value.Role), access: t.ID(), granted: e.Value.Stacks}.at(v), nil
}

func unknownAccess(id string) *Error {
	return newError(Stranger,
		fmt.Sprintf("unknown access token %s: it was revoked or belongs to another cluster; "+
			"an admin creates one with `gitopsctl access create`", id))
}

// checkToken returns an error if an access token was revoked or has expired.
func (s *Server) checkToken(v *state.View, id string) error {
	e, ok := v.Access.Get(id)
	switch {
	case !ok:
		return unknownAccess(id)
	case !e.Value.Expires.IsZero() && !s.cfg.Now().Before(e.Value.Expires):
		return newError(Stranger,
			fmt.Sprintf("access token %s of %s expired at %s: "+
				"an admin creates a new one with `gitopsctl access create`",
				id, e.Value.Name, e.Value.Expires.Format(time.RFC3339)))
	}
	return nil
}

// tokenCheckInterval bounds how long a stream or session outlives the expiry of its access token.
const tokenCheckInterval = time.Second

// watchToken blocks until ctx ends or the access token becomes invalid. In the latter case it returns the reason.
func (s *Server) watchToken(ctx context.Context, id string) error {
	tick := time.NewTicker(tokenCheckInterval)
	defer tick.Stop()
	for {
		v := s.cfg.Backend.View()
		if err := s.checkToken(v, id); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.cfg.Backend.Changed(v.Index):
		case <-tick.C:
		}
	}
}
