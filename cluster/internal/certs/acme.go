package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"

	"github.com/gitopsd/gitopsd/reconcile/routes"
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
	Host      string
	Challenge string // empty selects one
	// Settings must name a directory. This package has no default.
	Settings      routes.IngressSettings
	AccountKey    string // from [NewAccountKey]
	DNSCredential string
	Responder     Responder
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

// Obtain places the order and returns the bundle.
func (o *Order) Obtain(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	client, err := o.newClient()
	if err != nil {
		return "", err
	}
	defer client.HTTPClient.CloseIdleConnections()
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

func (o *Order) newClient() (*acmez.Client, error) {
	solvers, nodes := map[string]acmez.Solver{}, nodeSolver{o.Responder}
	switch {
	case o.Challenge == acme.ChallengeTypeDNS01 || strings.HasPrefix(o.Host, "*."):
		solver, err := newDNSSolver(o.Settings, o.DNSCredential, &http.Client{Timeout: requestTimeout})
		if err != nil {
			return nil, err
		}
		solvers[acme.ChallengeTypeDNS01] = solver
	case o.Challenge != "":
		solvers[o.Challenge] = nodes
	default:
		solvers[acme.ChallengeTypeHTTP01], solvers[acme.ChallengeTypeTLSALPN01] = nodes, nodes
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment}
	if roots := x509.NewCertPool(); roots.AppendCertsFromPEM([]byte(o.Settings.ACMERoots)) {
		transport.TLSClientConfig = &tls.Config{RootCAs: roots}
	}
	return &acmez.Client{ChallengeSolvers: solvers, Client: &acme.Client{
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
	if account.TermsOfServiceAgreed = true; o.Settings.ACMEEmail != "" {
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
