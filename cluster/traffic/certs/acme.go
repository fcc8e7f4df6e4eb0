package certs

import (
	"context"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"

	"github.com/gitopsd/gitopsd/cluster/internal/outbound"
	"github.com/gitopsd/gitopsd/reconcile/network/routes"
	"github.com/gitopsd/gitopsd/sync/plain/retryafter"
)

const (
	orderTimeout   = 10 * time.Minute
	requestTimeout = 30 * time.Second
)

// Responder makes all nodes answer HTTP-01 and TLS-ALPN-01 challenges.
type Responder interface {
	// Publish returns when the nodes answer with the key authorization. They must do so until the
	// order ends or Publish is called again.
	Publish(ctx context.Context, host, keyAuthorization string) error
}

// Order is a request for the certificate of one host.
type Order struct {
	Host string
	// Challenges are tried in order. Each one that fails counts toward the CA's limit of failed validations.
	Challenges []string
	// Settings must name a directory. This package has no default.
	Settings      routes.IngressSettings
	AccountKey    string // from [NewAccountKey]
	DNSCredential string
	Responder     Responder
}

// OrderError reports why no challenge led to a certificate.
type OrderError struct {
	Causes     map[string]string // by challenge
	RetryAfter time.Duration     // that the CA demands, or 0
}

func (e *OrderError) Error() string {
	var parts []string
	for _, challenge := range slices.Sorted(maps.Keys(e.Causes)) {
		parts = append(parts, challenge+": "+e.Causes[challenge])
	}
	return strings.Join(parts, "; ")
}

// maxRetryAfter is the longest pause that a CA can demand.
const maxRetryAfter = 7 * 24 * time.Hour

// retryAfterTransport remembers how long the CA last demanded to wait.
type retryAfterTransport struct {
	*http.Transport
	wait time.Duration
}

func (t *retryAfterTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.Transport.RoundTrip(req)
	if err == nil && (resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusServiceUnavailable) {
		t.wait, _ = retryafter.ParseUpTo(resp.Header, time.Now(), maxRetryAfter)
	}
	return resp, err
}

// NewAccountKey returns an encoded key for an ACME account.
func NewAccountKey() (string, error) {
	key, err := newKey()
	if err != nil {
		return "", err
	}
	der, err := x509.MarshalECPrivateKey(key)
	return base64.StdEncoding.EncodeToString(der), err
}

// Obtain places the order and returns the bundle. An error is an [*OrderError].
func (o *Order) Obtain(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	transport := &retryAfterTransport{Transport: outbound.NewTransport(outbound.Options{KeepAlive: true})}
	defer transport.CloseIdleConnections()
	if outbound.HasCertificate(o.Settings.ACMERoots) {
		transport.TLSClientConfig = outbound.Trusting(o.Settings.ACMERoots)
	}
	failure := &OrderError{Causes: map[string]string{}}
	for _, challenge := range o.Challenges {
		bundle, err := o.obtainWith(ctx, challenge, transport)
		if err == nil {
			return bundle, nil
		}
		failure.Causes[challenge], failure.RetryAfter = err.Error(), transport.wait
		if problem, ok := errors.AsType[acme.Problem](err); ok && problem.Detail != "" {
			failure.Causes[challenge] = problem.Detail
		}
		if transport.wait > 0 || ctx.Err() != nil {
			break
		}
	}
	return "", failure
}

func (o *Order) obtainWith(ctx context.Context, challenge string, transport http.RoundTripper) (string, error) {
	client, err := o.newClient(challenge, transport)
	if err != nil {
		return "", err
	}
	account, err := o.register(ctx, client)
	if err != nil {
		return "", fmt.Errorf("register the ACME account: %w", err)
	}
	key, err := newKey()
	if err != nil {
		return "", err
	}
	csr, err := acmez.NewCSR(key, []string{o.Host})
	if err != nil {
		return "", err
	}
	chains, err := client.ObtainCertificate(ctx, acmez.OrderParameters{
		Account:     account,
		Identifiers: []acme.Identifier{{Type: "dns", Value: o.Host}},
		CSR:         acmez.StaticCSR(csr),
		Profile:     o.Settings.ACMEProfile,
	})
	if err != nil {
		return "", err
	}
	if len(chains) == 0 {
		return "", errors.New("the ACME server returned no certificate")
	}
	return withKey(string(chains[0].ChainPEM), key)
}

func (o *Order) newClient(challenge string, transport http.RoundTripper) (_ *acmez.Client, err error) {
	var solver acmez.Solver = nodeSolver{o.Responder}
	if challenge == acme.ChallengeTypeDNS01 {
		if solver, err = newDNSSolver(o.Settings, o.DNSCredential, &http.Client{Timeout: requestTimeout}); err != nil {
			return nil, err
		}
	}
	return &acmez.Client{ChallengeSolvers: map[string]acmez.Solver{challenge: solver}, Client: &acme.Client{
		Directory:  o.Settings.ACMEDirectory,
		UserAgent:  "gitopsd",
		HTTPClient: &http.Client{Transport: transport, Timeout: requestTimeout},
	}}, nil
}

// register returns the account of the key, and creates it on first use.
func (o *Order) register(ctx context.Context, client *acmez.Client) (account acme.Account, err error) {
	der, err := base64.StdEncoding.DecodeString(o.AccountKey)
	if err == nil {
		account.PrivateKey, err = x509.ParseECPrivateKey(der)
	}
	if err != nil {
		return account, err
	}
	account.TermsOfServiceAgreed = true
	if o.Settings.ACMEEmail != "" {
		account.Contact = []string{"mailto:" + o.Settings.ACMEEmail}
	}
	registering.Lock()
	defer registering.Unlock()
	return client.NewAccount(ctx, account)
}

// registering serializes registrations, because a CA may reject concurrent ones with the same key.
var registering sync.Mutex

type nodeSolver struct{ Responder }

func (s nodeSolver) Present(ctx context.Context, c acme.Challenge) error {
	return s.Publish(ctx, c.Identifier.Value, c.KeyAuthorization)
}

func (nodeSolver) CleanUp(context.Context, acme.Challenge) error { return nil }

// ALPNBundle returns the certificate that answers a TLS-ALPN-01 challenge.
func ALPNBundle(host, keyAuthorization string) (string, error) {
	identifier := acme.Identifier{Type: "dns", Value: host}
	c, err := acmez.TLSALPN01ChallengeCert(acme.Challenge{Identifier: identifier, KeyAuthorization: keyAuthorization})
	if err != nil {
		return "", err
	}
	return Encode(*c)
}
