package trust

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/renameio/v2/maybe"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
)

// Key is a node's private key for certificates (ECDSA, P-256). It never leaves the node.
type Key struct{ private *ecdsa.PrivateKey }

// NewKey generates a key in memory.
func NewKey() (*Key, error) {
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate certificate key: %w", err)
	}
	return &Key{k}, nil
}

// ParseKey reads what PEM wrote.
func ParseKey(text []byte) (*Key, error) {
	block, rest := pem.Decode(text)
	if block == nil || block.Type != typeKey || len(bytes.TrimSpace(rest)) > 0 {
		return nil, errors.New("parse certificate key: not a PEM private key")
	}
	k, err := parseKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("parse certificate key: %w", err)
	}
	return &Key{k}, nil
}

func parseKey(der []byte) (*ecdsa.PrivateKey, error) {
	parsed, err := x509.ParsePKCS8PrivateKey(der)
	k, ok := parsed.(*ecdsa.PrivateKey)
	if err != nil || !ok || k.Curve != elliptic.P256() {
		return nil, errors.New("the key is damaged or not ECDSA P-256") // the error of crypto/x509 could quote it
	}
	return k, nil
}

// PEM encodes the key, so that a joining machine can save it. Only the same key may present a token again.
func (k *Key) PEM() ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(k.private)
	if err != nil {
		return nil, fmt.Errorf("encode certificate key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: typeKey, Bytes: der}), nil
}

// Request returns a certificate signing request (PKCS #10, DER). It proves possession of the key and carries nothing
// else.
func (k *Key) Request() ([]byte, error) {
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: "gitopsd"}}, k.private)
	if err != nil {
		return nil, fmt.Errorf("create certificate request: %w", err)
	}
	return der, nil
}

// String hides the key.
func (k *Key) String() string { return "the key of a certificate" }

// GoString hides the key.
func (k *Key) GoString() string { return k.String() }

// maxRequest is the maximum size of a CSR in bytes. Those of gitopsd have about 200.
const maxRequest = 4 << 10

// requestKey verifies the signature of a CSR and returns its public key.
func requestKey(request []byte) (*ecdsa.PublicKey, error) {
	if len(request) > maxRequest {
		return nil, Refuse(CodeRequest, "certificate request of %d bytes exceeds the limit of %d", len(request),
			maxRequest)
	}
	csr, err := x509.ParseCertificateRequest(request)
	if err == nil {
		err = csr.CheckSignature()
	}
	if err != nil {
		return nil, Refuse(CodeRequest, "certificate request is damaged or not signed by its own key")
	}
	public, ok := csr.PublicKey.(*ecdsa.PublicKey)
	if !ok || public.Curve != elliptic.P256() {
		return nil, Refuse(CodeRequest, "certificate request must use an ECDSA P-256 key")
	}
	return public, nil
}

// RequestKey verifies a CSR and returns the fingerprint of its public key, or a refusal.
func RequestKey(request []byte) (Fingerprint, error) {
	public, err := requestKey(request)
	if err != nil {
		return Fingerprint{}, err
	}
	der, err := x509.MarshalPKIXPublicKey(public)
	return sha256.Sum256(der), err
}

// NodeID derives the ID of a joining node from its key, so that a retried request yields the same node.
func NodeID(key Fingerprint) string { return "n-" + hex.EncodeToString(key[:6]) }

// Peer is a node, as identified by its certificate.
type Peer struct {
	Cluster   string
	Node      string // id
	Role      Role
	Serial    string      // of the certificate, in hexadecimal
	Root      Fingerprint // the root that the certificate chains to
	NotBefore time.Time
	NotAfter  time.Time
}

// maxChain bounds the chain that a peer may present: a leaf, two roots and the cross-signed certificate.
const maxChain = 4

// verify returns the node that the leaf of a chain identifies. The leaf must chain to one of the roots and belong to
// their cluster. The validity period is left to checkTime, which gives clearer errors.
func (r *Roots) verify(chain []*x509.Certificate, usage x509.ExtKeyUsage) (Peer, error) {
	if len(chain) == 0 {
		return Peer{}, Refuse(CodeNoCertificate, "a certificate of cluster %s is required, but none was presented",
			r.cluster)
	}
	if len(chain) > maxChain {
		return Peer{}, Refuse(CodeNotNode, "chain of %d certificates exceeds the limit of %d", len(chain), maxChain)
	}
	leaf := chain[0]
	p, err := peerOf(leaf)
	if err != nil {
		return Peer{}, err
	}
	if p.Cluster != r.cluster {
		return Peer{}, Refuse(CodeOtherCluster,
			"node %s belongs to cluster %s, not cluster %s; check the address, or follow the steps of `gitopsd teardown`",
			p.Node, p.Cluster, r.cluster)
	}
	opts := x509.VerifyOptions{
		Roots: r.pool, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage},
		CurrentTime: leaf.NotAfter, // within the leaf's validity period, and after the roots' NotBefore
	}
	for _, c := range chain[1:] {
		opts.Intermediates.AddCert(c)
	}
	chains, err := leaf.Verify(opts)
	if err != nil {
		return Peer{}, Refuse(CodeOtherCluster, "the certificate of node %s is not signed by a CA that cluster %s "+
			"trusts (%s): it is from another cluster with that ID "+
			"or from a retired root; join the node again with a token", p.Node, r.cluster, r.Newest().Short())
	}
	// The shortest chain ends at the issuing root. A longer one uses the cross-signed certificate.
	shortest := slices.MinFunc(chains, func(a, b []*x509.Certificate) int { return len(a) - len(b) })
	p.Root = sha256.Sum256(shortest[len(shortest)-1].Raw)
	return p, nil
}

// peerOf reads a node's certificate.
func peerOf(leaf *x509.Certificate) (Peer, error) {
	p := Peer{Serial: fmt.Sprintf("%x", leaf.SerialNumber), NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter}
	if len(leaf.URIs) == 1 {
		u := leaf.URIs[0]
		role, node, _ := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
		p.Cluster, p.Role, p.Node = u.Host, Role(role), node
	}
	_, badRole := ParseRole(string(p.Role))
	if badRole != nil || checkID("node", p.Node) != nil || checkID("cluster", p.Cluster) != nil ||
		leaf.URIs[0].String() != scheme+"://"+p.Cluster+"/"+string(p.Role)+"/"+p.Node {
		return Peer{}, Refuse(CodeNotNode, "the certificate does not identify a gitopsd node")
	}
	return p, nil
}

// checkTime rejects a certificate that is not valid by the local clock. It accepts one that expired less than grace
// ago.
func (p Peer) checkTime(now time.Time, grace time.Duration) error {
	if now.Before(p.NotBefore) {
		return Refuse(CodeNotYetValid, "the certificate of node %s is not valid until %s, "+
			"but the verifying machine's clock reads %s; check both clocks",
			p.Node, stamp(p.NotBefore), stamp(now))
	}
	if now.After(p.NotAfter.Add(grace)) {
		return Refuse(CodeExpired, "the certificate of node %s expired at %s, "+
			"and the verifying machine's clock reads %s; check both clocks "+
			"and that the node can reach a server; after more than %d days offline, join it again with a token",
			p.Node, stamp(p.NotAfter), stamp(now), RenewGrace/(24*time.Hour))
	}
	return nil
}

// Identity is a node's key, certificate and trusted roots. It is immutable; a renewal creates a new value.
type Identity struct {
	key   *Key
	leaf  *x509.Certificate
	roots *Roots
	peer  Peer
}

// NewIdentity assembles an identity. The certificate must match the key and chain to one of the roots. It may have
// expired.
func NewIdentity(key *Key, certificate []byte, roots *Roots) (*Identity, error) {
	id, err := newIdentity(key, certificate, roots)
	if err != nil {
		return nil, fmt.Errorf("install certificate of cluster %s: %w", roots.cluster, err)
	}
	return id, nil
}

func newIdentity(key *Key, certificate []byte, roots *Roots) (*Identity, error) {
	leaf, err := x509.ParseCertificate(certificate)
	if err != nil {
		return nil, err
	}
	if !key.private.PublicKey.Equal(leaf.PublicKey) {
		return nil, errors.New("the certificate does not match this node's key")
	}
	chain := []*x509.Certificate{leaf}
	if roots.crossSigned != nil {
		chain = append(chain, roots.crossSigned)
	}
	peer, err := roots.verify(chain, x509.ExtKeyUsageAny)
	if err != nil {
		return nil, err
	}
	return &Identity{key, leaf, roots, peer}, nil
}

// WithRoots returns the identity with other trusted roots, as after a rotation. Its certificate must chain to one of
// them.
func (i *Identity) WithRoots(roots *Roots) (*Identity, error) {
	return NewIdentity(i.key, i.leaf.Raw, roots)
}

// Peer returns this node as its certificate identifies it.
func (i *Identity) Peer() Peer { return i.peer }

// Roots are those that the node trusts.
func (i *Identity) Roots() *Roots { return i.roots }

// String hides the key.
func (i *Identity) String() string { return "the identity of node " + i.peer.Node }

// GoString hides the key.
func (i *Identity) GoString() string { return i.String() }

// RenewAfter returns the time until renewal is due. That is after two thirds of the validity period, less a jitter
// derived from the node ID, so nodes that joined together renew at different times. It returns 0 if renewal is due now,
// the certificate is not yet valid, or an older root issued it.
func (i *Identity) RenewAfter(now time.Time) time.Duration {
	if i.peer.Root != i.roots.Newest() {
		return 0
	}
	return renewAfter(i.peer.NotBefore, i.peer.NotAfter, now, i.peer.Node)
}

func renewAfter(begin, end, now time.Time, node string) time.Duration {
	if now.Before(begin) {
		return 0
	}
	life := end.Sub(begin)
	h := fnv.New32a()
	h.Write([]byte(node))
	early := life / 20 * time.Duration(h.Sum32()%1000) / 1000
	return max(0, begin.Add(life/3*2-early).Sub(now))
}

// certificate returns the chain for a handshake: the leaf, and the cross-signed certificate for peers that know only
// the older root. withRoots adds the roots, for clients that have only a pinned fingerprint.
func (i *Identity) certificate(withRoots bool) tls.Certificate {
	c := tls.Certificate{Certificate: [][]byte{i.leaf.Raw}, PrivateKey: i.key.private, Leaf: i.leaf}
	rest := i.roots.all()
	if !withRoots {
		rest = rest[len(i.roots.certs):]
	}
	for _, r := range rest {
		c.Certificate = append(c.Certificate, r.Raw)
	}
	return c
}

// ErrNoIdentity means that there is no identity on disk, because this machine has not joined.
var ErrNoIdentity = errors.New("this machine is not in a cluster; join it with a token from `gitopsctl token create`")

// Save writes the identity to a file that only its owner reads. A crash leaves the old file or the new one.
func (i *Identity) Save(path string) error {
	if err := i.save(path); err != nil {
		return fmt.Errorf("save the identity of node %s: %w", i.peer.Node, err)
	}
	return nil
}

func (i *Identity) save(path string) error {
	text, err := i.key.PEM()
	if err != nil {
		return err
	}
	defer clear(text)
	data := slices.Concat(text, pem.EncodeToMemory(&pem.Block{Type: typeCertificate, Bytes: i.leaf.Raw}), i.roots.PEM())
	defer clear(data)
	// WriteFile keeps the mode of an existing file, which must not expose the new key.
	if err := os.Chmod(path, 0o600); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := maybe.WriteFile(path, data, 0o600); err != nil {
		return err
	}
	return durable.Sync(filepath.Dir(path))
}

// LoadIdentity reads what Save wrote; ErrNoIdentity where there is no file.
func LoadIdentity(path string) (*Identity, error) {
	id, err := loadIdentity(path)
	if err != nil {
		return nil, fmt.Errorf("read this node's identity %s: %w", path, err)
	}
	return id, nil
}

func loadIdentity(path string) (*Identity, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNoIdentity
	}
	if err != nil {
		return nil, err
	}
	defer clear(text)
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf(
			"the file is readable by other users (mode %04o); if it was not compromised, run chmod 600",
			info.Mode().Perm())
	}
	_, rest := pem.Decode(text)
	key, err := ParseKey(text[:len(text)-len(rest)])
	if err != nil {
		return nil, err
	}
	leaf, rest := pem.Decode(rest)
	if leaf == nil || leaf.Type != typeCertificate {
		return nil, errors.New("the file has no certificate after the key")
	}
	roots, err := parseRoots(rest)
	if err != nil {
		return nil, err
	}
	return newIdentity(key, leaf.Bytes, roots)
}
