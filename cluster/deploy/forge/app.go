package forge

import (
	"context"
	"crypto/rsa"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/crypto/ssh"
)

// tokenRenewal is the age at which an installation token is replaced. It is valid for an hour.
const tokenRenewal = 30 * time.Minute

// app authenticates as the installation of a GitHub App on one repository.
type app struct {
	id, repo string
	key      *rsa.PrivateKey

	mu     sync.Mutex
	token  string
	issued time.Time
}

func newApp(id, pem, repo string) (*app, error) {
	parsed, _ := ssh.ParseRawPrivateKey([]byte(pem))
	key, _ := parsed.(*rsa.PrivateKey)
	if key == nil || id == "" {
		return nil, errors.New("a GitHub App needs --github-app-id and its RSA private key in --github-app-key-file")
	}
	return &app{id: id, repo: repo, key: key}, nil
}

// call sends a request as the App itself.
func (a *app) call(ctx context.Context, t *transport, method, path string, out any) error {
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.RS256, Key: a.key}, new(jose.SignerOptions).WithType("JWT"))
	if err != nil {
		return err
	}
	// GitHub accepts up to ten minutes. The margins allow for clock skew.
	now := time.Now().Unix()
	token, err := jwt.Signed(signer).Claims(map[string]any{"iss": a.id, "iat": now - 60, "exp": now + 8*60}).Serialize()
	if err == nil {
		_, err = t.send(ctx, token, method, path, nil, out)
	}
	return err
}

func (a *app) installationToken(ctx context.Context, t *transport) (string, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if time.Since(a.issued) < tokenRenewal {
		return a.token, nil
	}
	var result struct {
		ID    int64
		Token string
	}
	err := a.call(ctx, t, http.MethodGet, a.repo+"/installation", &result)
	if err == nil {
		err = a.call(ctx, t, http.MethodPost, fmt.Sprintf("/app/installations/%d/access_tokens", result.ID), &result)
	}
	switch {
	case err == nil:
		a.token, a.issued = result.Token, time.Now()
	case time.Since(a.issued) < time.Hour: // the old token bridges an outage
	case HasStatus(err, http.StatusNotFound):
		return "", &Error{http.StatusUnauthorized, "App " + a.id + " has no access; install it on the repository"}
	default:
		return "", err
	}
	return a.token, nil
}

func (a *app) forgetToken() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.issued = time.Time{}
}
