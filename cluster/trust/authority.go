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
	// Life is how long a node's certificate is good for after it was signed. A removed node is refused at once by Port.Revoke; the life bounds what its
	// certificate is good for where that has not arrived. A day leaves the servers eight hours to come back before the first certificate ends.
	Life = 24 * time.Hour
	// Backdate is how long before it was signed a certificate begins: nodes whose clocks are behind by less take it.
	Backdate = time.Hour
	// MaxSkew is how far the clock of a machine that joins may be off.
	MaxSkew = 5 * time.Minute
	// RenewGrace is how long after its end a certificate is still good for one thing, to be renewed. A machine may be switched off for as long as in Swarm,
	// whose certificates last 90 days, before it must join anew.
	RenewGrace = 90 * 24 * time.Hour
)

// endless is the end of a root: none (RFC 5280, section 4.1.2.5). A root that ends unnoticed stops the cluster; roots go by rotation.
var endless = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)

// encoding is for what people read and type: lower case, without 0, 1, 8 and 9.
var encoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// Fingerprint is the SHA-256 of a certificate or a public key in DER form.
type Fingerprint [sha256.Size]byte

// String is the whole of it in 52 letters and digits.
func (f Fingerprint) String() string { return encoding.EncodeToString(f[:]) }

// Short is the first 80 bits in four groups, for people to compare. Nothing is decided by it.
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

// The roles of nodes. A server may vote and can sign certificates.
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

// checkID refuses ids of clusters and nodes that could be read as more than an id, in a URI or on a terminal.
func checkID(what, id string) error {
	odd := func(c rune) bool { return c != '-' && (c < '0' || c > '9') && (c < 'a' || c > 'z') }
	if id == "" || len(id) > 64 || strings.ContainsFunc(id, odd) {
		return fmt.Errorf("%q is not a valid %s ID: use 1 to 64 lowercase letters, digits and dashes", id, what)
	}
	return nil
}

const scheme = "gitopsd"

// Roots are the certificates that a cluster trusts: one, or two during a rotation. They are public. They never change: a rotation makes others.
type Roots struct {
	cluster string
	certs   []*x509.Certificate // oldest first
	bridge  *x509.Certificate   // the newer root's key, signed by the older one; nil when there is one root
	pool    *x509.CertPool
}

func newRoots(certs []*x509.Certificate, bridge *x509.Certificate) *Roots {
	r := &Roots{cluster: certs[0].URIs[0].Host, certs: certs, bridge: bridge, pool: x509.NewCertPool()}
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
	signers := []int{0, 1, 0} // the roots signed themselves, the older one the bridge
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
	bridge := certs[2]
	if !bytes.Equal(bridge.RawSubjectPublicKeyInfo, certs[1].RawSubjectPublicKeyInfo) {
		return nil, errors.New("the cross-signed certificate does not match the newer root's key")
	}
	return newRoots(certs[:2], bridge), nil
}

// rootCluster is the id of the cluster whose root, or bridge, a certificate is.
func rootCluster(c *x509.Certificate) (string, error) {
	if !c.IsCA || len(c.URIs) != 1 || c.URIs[0].Scheme != scheme || c.URIs[0].String() != scheme+"://"+c.URIs[0].Host {
		return "", errors.New("a certificate is not a cluster root")
	}
	return c.URIs[0].Host, checkID("cluster", c.URIs[0].Host)
}

// PEM is the roots as text: oldest first, then the bridge.
func (r *Roots) PEM() []byte {
	var b []byte
	for _, c := range r.all() {
		b = append(b, pem.EncodeToMemory(&pem.Block{Type: typeCertificate, Bytes: c.Raw})...)
	}
	return b
}

func (r *Roots) all() []*x509.Certificate {
	if r.bridge == nil {
		return r.certs
	}
	return append(slices.Clone(r.certs), r.bridge)
}

// Cluster is the id of the cluster that the roots are of.
func (r *Roots) Cluster() string { return r.cluster }

// Fingerprints are those of the roots, oldest first. The last is that of the one that signs, which tokens pin.
func (r *Roots) Fingerprints() []Fingerprint {
	var list []Fingerprint
	for _, c := range r.certs {
		list = append(list, sha256.Sum256(c.Raw))
	}
	return list
}

// Newest is the fingerprint of the root that signs.
func (r *Roots) Newest() Fingerprint { return sha256.Sum256(r.newest().Raw) }

// Since is when the root that signs was made.
func (r *Roots) Since() time.Time { return r.newest().NotBefore.Add(Backdate) }

func (r *Roots) newest() *x509.Certificate { return r.certs[len(r.certs)-1] }

// Trust says whether a root is among these.
func (r *Roots) Trust(f Fingerprint) bool { return slices.Contains(r.Fingerprints(), f) }

// OnlyNewest is what is left when the older root is trusted no more. Nodes whose certificates it signed are then strangers: see Retire.
func (r *Roots) OnlyNewest() *Roots { return newRoots([]*x509.Certificate{r.newest()}, nil) }

// Held is the certificate that a node holds, as the log has it.
type Held struct {
	Node     string
	Root     Fingerprint // that signed it; zero = not known, which counts as the older root
	NotAfter time.Time
}

// Retire gives the roots without the older one when no node needs it any more: each holds a certificate of the newest root, or one that ended so long ago
// that it can't be renewed. The first Life after a rotation is waited for too: until then a server that has not heard of it may sign with the older root.
// Otherwise the error says what is waited for. With one root there is nothing to retire and the roots come back as they are.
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

// Authority is a cluster's roots with the key of the newest, which signs. It never changes: a rotation makes another.
type Authority struct {
	roots *Roots
	key   *ecdsa.PrivateKey
}

// NewAuthority makes the authority of a new cluster.
func NewAuthority(cluster string, now time.Time) (*Authority, error) {
	if err := checkID("cluster", cluster); err != nil {
		return nil, fmt.Errorf("create the cluster CA: %w", err)
	}
	root, key, err := makeRoot(cluster, now)
	if err != nil {
		return nil, fmt.Errorf("create the CA of cluster %s: %w", cluster, err)
	}
	return &Authority{newRoots([]*x509.Certificate{root}, nil), key}, nil
}

func makeRoot(cluster string, now time.Time) (*x509.Certificate, *ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	// One bridge may stand between a root and a node's certificate.
	root := template(pkix.Name{Organization: []string{cluster}}, now, &url.URL{Scheme: scheme, Host: cluster})
	// Names of roots differ: a certificate whose issuer has its own name counts as self-signed.
	root.Subject.CommonName = fmt.Sprintf("gitopsd authority %x", root.SerialNumber.Bytes()[:4])
	root.IsCA, root.MaxPathLen = true, 1
	root.KeyUsage, root.NotAfter = x509.KeyUsageCertSign, endless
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

// OpenAuthority puts an authority together from its roots and the key of the newest one.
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

// Key is the secret part (PKCS #8). The caller seals it to servers and clears it.
func (a *Authority) Key() ([]byte, error) { return x509.MarshalPKCS8PrivateKey(a.key) }

// String hides the key.
func (a *Authority) String() string { return "the authority of cluster " + a.roots.cluster }

// GoString hides the key.
func (a *Authority) GoString() string { return a.String() }

// Rotate makes the authority with a new root that signs, and in its roots the present one, which stays trusted until Roots.Retire lets it go. Roots and key
// belong into the log together.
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
	root, key, err := makeRoot(a.roots.cluster, now)
	if err != nil {
		return nil, err
	}
	bridge := template(root.Subject, now, root.URIs[0])
	bridge.IsCA, bridge.MaxPathLen, bridge.MaxPathLenZero = true, 0, true
	bridge.KeyUsage, bridge.NotAfter, bridge.SubjectKeyId = x509.KeyUsageCertSign, endless, root.SubjectKeyId
	cross, err := sign(bridge, old, &key.PublicKey, a.key)
	if err != nil {
		return nil, err
	}
	return &Authority{newRoots([]*x509.Certificate{old, root}, cross), key}, nil
}

// checkClock refuses to sign what could not be verified: certificates that end before their root begins.
func (a *Authority) checkClock(now time.Time) error {
	if made := a.roots.newest().NotBefore; now.Before(made) {
		return Refuse(CodeClock, "this server's clock reads %s, but the cluster CA was created after %s; set the clock",
			stamp(now), stamp(made))
	}
	return nil
}

// Issue signs a certificate for the key of a request, in DER form. Of the request only the key counts: node and role are the caller's decision.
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

// Enroll makes an identity with a new key: that of the cluster's first node, and on each server its own next one.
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
