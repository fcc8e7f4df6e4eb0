package trust

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base32"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"slices"
	"strings"
	"time"
)

const (
	// Life is the validity period of a node certificate. Port.Revoke rejects a removed node at once; Life bounds the
	// use of its certificate on nodes that have not received the revocation. One day gives the servers eight hours to
	// recover before the first certificate expires.
	Life = 24 * time.Hour
	// Backdate is how far NotBefore precedes the signing time. Nodes whose clocks lag by less accept the certificate.
	Backdate = time.Hour
	// MaxSkew is the maximum clock skew of a joining machine.
	MaxSkew = 5 * time.Minute
	// RenewGrace is how long an expired certificate is still accepted for renewal, and for nothing else. A machine that
	// is offline for longer must join again. The limit matches Swarm, whose certificates last 90 days.
	RenewGrace = 90 * 24 * time.Hour
)

// noExpiry is the NotAfter of a root (RFC 5280, section 4.1.2.5). A root that expired unnoticed would stop the cluster,
// so roots are replaced only by rotation.
var noExpiry = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)

// encoding is for text that users read and type: lowercase, without 0, 1, 8 and 9.
var encoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// Fingerprint is the SHA-256 of a certificate or a public key in DER form.
type Fingerprint [sha256.Size]byte

// String returns the full fingerprint as 52 letters and digits.
func (f Fingerprint) String() string { return encoding.EncodeToString(f[:]) }

// Short returns the first 80 bits in four groups, for display. It is never used for verification.
func (f Fingerprint) Short() string {
	s := f.String()
	return strings.Join([]string{s[:4], s[4:8], s[8:12], s[12:16]}, "-")
}

// MarshalText writes what String gives.
func (f Fingerprint) MarshalText() ([]byte, error) { return []byte(f.String()), nil }

// UnmarshalText reads what MarshalText wrote.
func (f *Fingerprint) UnmarshalText(text []byte) error {
	b, err := encoding.DecodeString(string(text))
	if err != nil || len(b) != len(f) || encoding.EncodeToString(b) != string(text) {
		return fmt.Errorf("invalid fingerprint of %d characters (expected 52 from a-z and 2-7)", len(text))
	}
	copy(f[:], b)
	return nil
}

// Role is what a node was declared to be when it joined.
type Role string

// The roles of nodes. A server can be a Raft voter and can sign certificates.
const (
	RoleServer Role = "server"
	RoleWorker Role = "worker"
)

// ParseRole reads a role.
func ParseRole(s string) (Role, error) {
	if r := Role(s); r == RoleServer || r == RoleWorker {
		return r, nil
	}
	return "", fmt.Errorf("unknown role %q (valid roles: %s, %s)", s, RoleServer, RoleWorker)
}

// checkID rejects cluster and node IDs with characters that are special in a URI or on a terminal.
func checkID(what, id string) error {
	odd := func(c rune) bool { return c != '-' && (c < '0' || c > '9') && (c < 'a' || c > 'z') }
	if id == "" || len(id) > 64 || strings.ContainsFunc(id, odd) {
		return fmt.Errorf("%q is not a valid %s ID: use 1 to 64 lowercase letters, digits and dashes", id, what)
	}
	return nil
}

const scheme = "gitopsd"

// Roots are the root certificates that a cluster trusts: one, or two during a rotation. They are public and immutable;
// a rotation creates a new value.
type Roots struct {
	cluster     string
	certs       []*x509.Certificate // oldest first
	crossSigned *x509.Certificate   // the newer root's key, cross-signed by the older root; nil with one root
	pool        *x509.CertPool
}

func newRoots(certs []*x509.Certificate, crossSigned *x509.Certificate) *Roots {
	r := &Roots{cluster: certs[0].URIs[0].Host, certs: certs, crossSigned: crossSigned, pool: x509.NewCertPool()}
	for _, c := range certs {
		r.pool.AddCert(c)
	}
	return r
}

const (
	typeCertificate = "CERTIFICATE"
	typeKey         = "PRIVATE KEY"
)

// ParseRoots reads what PEM wrote.
func ParseRoots(text []byte) (*Roots, error) {
	r, err := parseRoots(text)
	if err != nil {
		return nil, fmt.Errorf("parse root certificates: %w", err)
	}
	return r, nil
}

func parseRoots(text []byte) (*Roots, error) {
	var certs []*x509.Certificate
	for rest := bytes.TrimSpace(text); len(rest) > 0; {
		block, more := pem.Decode(rest)
		if block == nil || block.Type != typeCertificate {
			return nil, errors.New("found data other than PEM certificates")
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		certs = append(certs, c)
		rest = bytes.TrimSpace(more)
	}
	if len(certs) != 1 && len(certs) != 3 {
		return nil, fmt.Errorf("found %d certificates; expected one root, or two roots and a cross-signed certificate",
			len(certs))
	}
	signers := []int{0, 1, 0} // the roots are self-signed, and the older one signed the cross-certificate
	for i, c := range certs {
		if cluster, err := rootCluster(c); err != nil || cluster != certs[0].URIs[0].Host {
			return nil, cmp.Or(err, errors.New("the certificates belong to different clusters"))
		}
		if err := c.CheckSignatureFrom(certs[signers[i]]); err != nil {
			return nil, fmt.Errorf("certificate %d: %w", i+1, err)
		}
	}
	if len(certs) == 1 {
		return newRoots(certs, nil), nil
	}
	crossSigned := certs[2]
	if !bytes.Equal(crossSigned.RawSubjectPublicKeyInfo, certs[1].RawSubjectPublicKeyInfo) {
		return nil, errors.New("the cross-signed certificate does not match the newer root's key")
	}
	return newRoots(certs[:2], crossSigned), nil
}

// rootCluster returns the cluster ID of a root or cross-signed certificate.
func rootCluster(c *x509.Certificate) (string, error) {
	if !c.IsCA || len(c.URIs) != 1 || c.URIs[0].Scheme != scheme || c.URIs[0].String() != scheme+"://"+c.URIs[0].Host {
		return "", errors.New("a certificate is not a cluster root")
	}
	return c.URIs[0].Host, checkID("cluster", c.URIs[0].Host)
}

// PEM encodes the roots, oldest first, followed by the cross-signed certificate.
func (r *Roots) PEM() []byte {
	var b []byte
	for _, c := range r.all() {
		b = append(b, pem.EncodeToMemory(&pem.Block{Type: typeCertificate, Bytes: c.Raw})...)
	}
	return b
}

func (r *Roots) all() []*x509.Certificate {
	if r.crossSigned == nil {
		return r.certs
	}
	return append(slices.Clone(r.certs), r.crossSigned)
}

// Fingerprints returns the fingerprints of the roots, oldest first. The last is the signing root, which tokens pin.
func (r *Roots) Fingerprints() []Fingerprint {
	var list []Fingerprint
	for _, c := range r.certs {
		list = append(list, sha256.Sum256(c.Raw))
	}
	return list
}

// Newest is the fingerprint of the root that signs.
func (r *Roots) Newest() Fingerprint { return sha256.Sum256(r.newest().Raw) }

// Since returns the creation time of the signing root.
func (r *Roots) Since() time.Time { return r.newest().NotBefore.Add(Backdate) }

func (r *Roots) newest() *x509.Certificate { return r.certs[len(r.certs)-1] }

// Trust reports whether f is the fingerprint of one of the roots.
func (r *Roots) Trust(f Fingerprint) bool { return slices.Contains(r.Fingerprints(), f) }

// OnlyNewest returns the roots without the older one. Certificates that it signed no longer verify; see Retire.
func (r *Roots) OnlyNewest() *Roots { return newRoots([]*x509.Certificate{r.newest()}, nil) }

// Held describes a node's current certificate, as recorded in the Raft log.
type Held struct {
	Node     string
	Root     Fingerprint // the issuing root; zero = unknown, which counts as the older root
	NotAfter time.Time
}

// Retire returns the roots without the older one, once no node needs it. A node needs it until it holds a certificate
// from the newest root, or its certificate is past RenewGrace. Retire also waits for one Life after the rotation,
// because a server that has not applied the rotation may still sign with the older root. Until then, the error explains
// what it is waiting for. A single root is returned unchanged.
func (r *Roots) Retire(now time.Time, held []Held) (*Roots, error) {
	if len(r.certs) == 1 {
		return r, nil
	}
	old := sha256.Sum256(r.certs[0].Raw)
	if until := r.Since().Add(Life); now.Before(until) {
		return nil, fmt.Errorf("old root %s is kept until at least %s, when its certificates have expired",
			Fingerprint(old).Short(), stamp(until))
	}
	var needs []string
	var until time.Time
	for _, h := range held {
		end := h.NotAfter.Add(RenewGrace)
		if h.Root == r.Newest() || !now.Before(end) {
			continue
		}
		needs = append(needs, h.Node)
		if end.After(until) {
			until = end
		}
	}
	if len(needs) == 0 {
		return r.OnlyNewest(), nil
	}
	slices.Sort(needs)
	count, some := len(needs), needs[:min(len(needs), 5)]
	return nil, fmt.Errorf("old root %s is needed by %d of %d nodes until they renew, or until %s: %s; "+
		"remove lost nodes with `gitopsctl node rm`",
		Fingerprint(old).Short(), count, len(held), stamp(until), strings.Join(some, ", "))
}

// Authority is the cluster's certificate authority (CA): its roots and the signing key of the newest. It is immutable;
// a rotation creates a new value.
type Authority struct {
	roots *Roots
	key   *ecdsa.PrivateKey
}

// NewAuthority creates the CA of a new cluster.
func NewAuthority(cluster string, now time.Time) (*Authority, error) {
	if err := checkID("cluster", cluster); err != nil {
		return nil, fmt.Errorf("create the cluster CA: %w", err)
	}
	root, key, err := createRoot(cluster, now)
	if err != nil {
		return nil, fmt.Errorf("create the CA of cluster %s: %w", cluster, err)
	}
	return &Authority{newRoots([]*x509.Certificate{root}, nil), key}, nil
}

func createRoot(cluster string, now time.Time) (*x509.Certificate, *ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	// The path length allows one cross-signed certificate between a root and a leaf.
	root := template(pkix.Name{Organization: []string{cluster}}, now, &url.URL{Scheme: scheme, Host: cluster})
	// Each root needs a distinct subject: a certificate whose issuer equals its subject counts as self-signed.
	root.Subject.CommonName = fmt.Sprintf("gitopsd authority %x", root.SerialNumber.Bytes()[:4])
	root.IsCA, root.MaxPathLen = true, 1
	root.KeyUsage, root.NotAfter = x509.KeyUsageCertSign, noExpiry
	cert, err := sign(root, root, &key.PublicKey, key)
	return cert, key, err
}

// template is what all certificates have in common.
func template(subject pkix.Name, now time.Time, uri *url.URL) *x509.Certificate {
	serial := make([]byte, 16)
	rand.Read(serial)
	serial[0] = serial[0]&0x7f | 0x40 // positive, and always of the same length
	return &x509.Certificate{
		SerialNumber: new(big.Int).SetBytes(serial), Subject: subject, URIs: []*url.URL{uri},
		NotBefore: now.Add(-Backdate).UTC().Truncate(time.Second), BasicConstraintsValid: true,
	}
}

func sign(template, parent *x509.Certificate, public *ecdsa.PublicKey, key *ecdsa.PrivateKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// OpenAuthority assembles a CA from its roots and the private key of the newest root.
func OpenAuthority(roots *Roots, key []byte) (*Authority, error) {
	k, err := parseKey(key)
	if err != nil {
		return nil, fmt.Errorf("open the CA of cluster %s: %w", roots.cluster, err)
	}
	if !k.PublicKey.Equal(roots.newest().PublicKey) {
		return nil, fmt.Errorf("open the CA of cluster %s: the key does not match the newest root %s", roots.cluster,
			roots.Newest().Short())
	}
	return &Authority{roots, k}, nil
}

// Roots are the public part.
func (a *Authority) Roots() *Roots { return a.roots }

// Key returns the private key in PKCS #8 form. The caller must encrypt it for the servers and clear it.
func (a *Authority) Key() ([]byte, error) { return x509.MarshalPKCS8PrivateKey(a.key) }

// String hides the key.
func (a *Authority) String() string { return "the authority of cluster " + a.roots.cluster }

// GoString hides the key.
func (a *Authority) GoString() string { return a.String() }

// Rotate returns a CA with a new signing root. The current root stays trusted until Roots.Retire drops it. The caller
// must write the roots and the key to the Raft log atomically.
func (a *Authority) Rotate(now time.Time) (*Authority, error) {
	next, err := a.rotate(now)
	if err != nil {
		return nil, fmt.Errorf("rotate the CA of cluster %s: %w", a.roots.cluster, err)
	}
	return next, nil
}

func (a *Authority) rotate(now time.Time) (*Authority, error) {
	if len(a.roots.certs) > 1 {
		return nil, errors.New("the previous rotation has not finished: the old root is still trusted")
	}
	old := a.roots.newest()
	if err := a.checkClock(now); err != nil {
		return nil, err
	}
	root, key, err := createRoot(a.roots.cluster, now)
	if err != nil {
		return nil, err
	}
	crossSigned := template(root.Subject, now, root.URIs[0])
	crossSigned.IsCA, crossSigned.MaxPathLen, crossSigned.MaxPathLenZero = true, 0, true
	crossSigned.KeyUsage, crossSigned.NotAfter, crossSigned.SubjectKeyId = x509.KeyUsageCertSign, noExpiry, root.SubjectKeyId
	cross, err := sign(crossSigned, old, &key.PublicKey, a.key)
	if err != nil {
		return nil, err
	}
	return &Authority{newRoots([]*x509.Certificate{old, root}, cross), key}, nil
}

// checkClock refuses to sign before the root's NotBefore, because the certificate might not verify.
func (a *Authority) checkClock(now time.Time) error {
	if made := a.roots.newest().NotBefore; now.Before(made) {
		return Refuse(CodeClock, "this server's clock reads %s, but the cluster CA was created after %s; set the clock",
			stamp(now), stamp(made))
	}
	return nil
}

// Issue signs a certificate signing request (CSR) and returns the certificate in DER form. Only the CSR's key is used;
// the caller chooses the node and role.
func (a *Authority) Issue(request []byte, node string, role Role, now time.Time) ([]byte, error) {
	der, err := a.issue(request, node, role, now)
	if err != nil {
		return nil, fmt.Errorf("sign a certificate for node %s: %w", node, err)
	}
	return der, nil
}

func (a *Authority) issue(request []byte, node string, role Role, now time.Time) ([]byte, error) {
	public, err := requestKey(request)
	if err != nil {
		return nil, err
	}
	if err := checkID("node", node); err != nil {
		return nil, err
	}
	if _, err := ParseRole(string(role)); err != nil {
		return nil, err
	}
	if err := a.checkClock(now); err != nil {
		return nil, err
	}
	leaf := template(pkix.Name{CommonName: node, Organization: []string{a.roots.cluster}}, now,
		&url.URL{Scheme: scheme, Host: a.roots.cluster, Path: "/" + string(role) + "/" + node})
	leaf.NotAfter = now.Add(Life).UTC().Truncate(time.Second)
	leaf.KeyUsage = x509.KeyUsageDigitalSignature
	leaf.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	cert, err := sign(leaf, a.roots.newest(), public, a.key)
	if err != nil {
		return nil, err
	}
	return cert.Raw, nil
}

// Enroll creates an identity with a new key. The first node uses it to bootstrap, and servers use it to renew their own
// certificates.
func (a *Authority) Enroll(node string, role Role, now time.Time) (*Identity, error) {
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	request, err := key.Request()
	if err != nil {
		return nil, err
	}
	der, err := a.Issue(request, node, role, now)
	if err != nil {
		return nil, err
	}
	return NewIdentity(key, der, a.roots)
}
