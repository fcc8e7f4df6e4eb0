// Package certs obtains server certificates from an ACME directory or from the cluster's own CA.
// It stores nothing. A certificate travels as a bundle: its PEM chain followed by its private key.
package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"slices"
	"strings"
	"time"
)

const (
	rootLifetime = 20 * 365 * 24 * time.Hour
	leafLifetime = 90 * 24 * time.Hour
	clockSkew    = time.Hour
)

// Parse decodes a bundle and checks that its key belongs to its certificate.
func Parse(bundle string) (tls.Certificate, error) {
	return tls.X509KeyPair([]byte(bundle), []byte(bundle))
}

// Chain returns the public part of a certificate as PEM.
func Chain(c tls.Certificate) string {
	var out []byte
	for _, der := range c.Certificate {
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	return string(out)
}

// Encode returns the bundle of a certificate.
func Encode(c tls.Certificate) (string, error) { return withKey(Chain(c), c.PrivateKey) }

func withKey(chain string, key crypto.PrivateKey) (string, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return chain + "\n" + string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})), err
}

func newKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

// NewCA returns the bundle of a new root.
func NewCA(now time.Time) (string, error) {
	return sign(nil, &x509.Certificate{
		Subject:               pkix.Name{CommonName: "gitopsd ingress CA " + rand.Text()[:8]},
		NotBefore:             now.Add(-clockSkew),
		NotAfter:              now.Add(rootLifetime),
		KeyUsage:              x509.KeyUsageCertSign,
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
	})
}

// Issue returns a bundle for a host, signed by the root of [NewCA].
func Issue(ca, host string, now time.Time) (string, error) {
	root, err := Parse(ca)
	if err != nil {
		return "", err
	}
	return sign(&root, &x509.Certificate{
		Subject:     pkix.Name{Organization: []string{"gitopsd"}},
		DNSNames:    []string{host},
		NotBefore:   now.Add(-clockSkew),
		NotAfter:    now.Add(leafLifetime),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	})
}

// sign creates a key and its certificate, which is self-signed if issuer is nil.
func sign(issuer *tls.Certificate, template *x509.Certificate) (string, error) {
	key, err := newKey()
	if err != nil {
		return "", err
	}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	if err != nil {
		return "", err
	}
	return Encode(tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key})
}

var privateDomains = strings.Fields(
	"localhost local internal lan home corp home.arpa test invalid example example.com example.net example.org")

// IsPublic reports whether a public CA could issue a certificate for a host.
func IsPublic(host string) bool {
	isBelow := func(domain string) bool { return strings.HasSuffix("."+host, "."+domain) }
	return strings.Contains(host, ".") && !slices.ContainsFunc(privateDomains, isBelow)
}
