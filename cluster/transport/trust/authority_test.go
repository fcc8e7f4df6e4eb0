package trust

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestAuthorityComesBackFromTheLog(t *testing.T) {
	a := authority(t, "c-1")
	for _, a := range []*Authority{a, must[*Authority](t)(a.Rotate(noon))} {
		roots := must[*Roots](t)(ParseRoots(a.Roots().PEM()))
		if !bytes.Equal(roots.PEM(), a.Roots().PEM()) || roots.Newest() != a.Roots().Newest() {
			t.Fatal("the roots changed on their way")
		}
		back := must[*Authority](t)(OpenAuthority(roots, must[[]byte](t)(a.Key())))
		id := member(t, back, "n-1", RoleServer, noon)
		if _, err := id.WithRoots(a.Roots()); err != nil {
			t.Errorf("what the reopened authority signs is not trusted: %v", err)
		}
	}
	if _, err := OpenAuthority(a.Roots(), must[[]byte](t)(authority(t, "c-1").Key())); err == nil {
		t.Error("the key of another authority was taken")
	}
	if _, err := OpenAuthority(a.Roots(), []byte("garbage")); err == nil || strings.Contains(err.Error(), "garbage") {
		t.Errorf("a damaged key: %v", err)
	}
}

func TestRootsRefuseWhatIsNoBundle(t *testing.T) {
	a, other := authority(t, "c-1"), authority(t, "c-2")
	rotated := must[*Authority](t)(a.Rotate(noon))
	otherRotated := must[*Authority](t)(other.Rotate(noon))
	pem := func(certs ...*x509.Certificate) []byte { return (&Roots{certs: certs}).PEM() }
	old, newest, crossSigned := rotated.roots.certs[0], rotated.roots.certs[1], rotated.roots.crossSigned
	for what, text := range map[string][]byte{
		"nothing":           nil,
		"text":              []byte("hello"),
		"a key":             must[[]byte](t)(must[*Key](t)(NewKey()).PEM()),
		"a node":            pem(member(t, a, "n-1", RoleServer, noon).leaf),
		"two roots":         pem(old, newest),
		"two clusters":      pem(old, other.roots.certs[0], crossSigned),
		"another's bridge":  pem(old, newest, otherRotated.roots.crossSigned),
		"another rotation":  pem(old, newest, must[*Authority](t)(a.Rotate(noon)).roots.crossSigned),
		"a bridge only":     pem(crossSigned),
		"no bridge":         pem(old, newest, newest),
		"the wrong order":   pem(newest, old, crossSigned),
		"one more":          pem(old, newest, crossSigned, old),
		"something behind":  append(a.Roots().PEM(), "x"...),
		"a cut certificate": a.Roots().PEM()[:200],
	} {
		if _, err := ParseRoots(text); err == nil {
			t.Errorf("%s was taken for roots", what)
		}
	}
}

func TestTheCallerDecidesTheSubject(t *testing.T) {
	a := authority(t, "c-1")
	key := must[*Key](t)(NewKey())
	forged := must[[]byte](t)(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{
		Subject: pkix.Name{CommonName: "n-boss"}, DNSNames: []string{"boss"},
		URIs: []*url.URL{{Scheme: scheme, Host: "c-1", Path: "/server/n-boss"}},
	}, key.private))
	der := must[[]byte](t)(a.Issue(forged, "n-1", RoleWorker, noon))
	id := must[*Identity](t)(NewIdentity(key, der, a.Roots()))
	if p := id.Peer(); p.Node != "n-1" || p.Role != RoleWorker || p.Cluster != "c-1" || p.Root != a.Roots().Newest() {
		t.Errorf("the certificate is of %+v", p)
	}
	if len(id.leaf.DNSNames) != 0 || id.leaf.Subject.CommonName != "n-1" || id.leaf.IsCA {
		t.Errorf("the certificate has names of the request: %v %v", id.leaf.DNSNames, id.leaf.Subject)
	}
	if got := id.leaf.NotAfter.Sub(noon); got != Life {
		t.Errorf("it lasts %s", got)
	}
}

func TestAuthorityRefusesToSign(t *testing.T) {
	a := authority(t, "c-1")
	good := must[[]byte](t)(must[*Key](t)(NewKey()).Request())
	request := func(key any) []byte {
		return must[[]byte](t)(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key))
	}
	_, ed, _ := ed25519.GenerateKey(rand.Reader)
	p384 := must[*ecdsa.PrivateKey](t)(ecdsa.GenerateKey(elliptic.P384(), rand.Reader))
	unsigned := bytes.Clone(good)
	unsigned[len(unsigned)-1] ^= 1
	for what, r := range map[string][]byte{
		"nothing": nil, "garbage": []byte("garbage"), "cut": good[:len(good)-1], "not signed": unsigned, "more behind": append(bytes.Clone(good), 0),
		"another kind of key": request(ed), "another curve": request(p384), "huge": bytes.Repeat([]byte{0x30}, maxRequest+1),
	} {
		_, err := a.Issue(r, "n-1", RoleServer, noon)
		if CodeOf(err) != CodeRequest {
			t.Errorf("%s: %v", what, err)
		}
	}
	for _, node := range []string{"", "N-1", "n/1", "n-1?", "a b", "../x", strings.Repeat("n", 65), "n\x001"} {
		if _, err := a.Issue(good, node, RoleServer, noon); err == nil {
			t.Errorf("a certificate for %q", node)
		}
	}
	if _, err := a.Issue(good, "n-1", "boss", noon); err == nil {
		t.Error("a certificate for the role boss")
	}
	_, err := a.Issue(good, "n-1", RoleServer, noon.AddDate(-50, 0, 0))
	refused(t, err, CodeClock, "this server's clock reads 1976-03-01", "set the clock")
	if _, err := NewAuthority("C 1", noon); err == nil {
		t.Error("an authority for the cluster \"C 1\"")
	}
}

func TestACertificateOfAnotherClusterOfTheSameNameIsForeign(t *testing.T) {
	a, twin := authority(t, "c-1"), authority(t, "c-1")
	id := member(t, twin, "n-1", RoleServer, noon)
	_, err := id.WithRoots(a.Roots())
	refused(t, err, CodeOtherCluster, "not signed by a CA", a.Roots().Newest().Short())
	_, err = member(t, authority(t, "c-2"), "n-1", RoleServer, noon).WithRoots(a.Roots())
	refused(t, err, CodeOtherCluster, "to cluster c-2, not cluster c-1")
}

func TestANodeIsNoAuthority(t *testing.T) {
	a := authority(t, "c-1")
	n := member(t, a, "n-1", RoleServer, noon)
	key := must[*Key](t)(NewKey())
	leaf := template(pkix.Name{CommonName: "n-2"}, noon, &url.URL{Scheme: scheme, Host: "c-1", Path: "/server/n-2"})
	leaf.NotAfter = noon.Add(Life)
	forged := must[*x509.Certificate](t)(sign(leaf, n.leaf, &key.private.PublicKey, n.key.private))
	_, err := a.Roots().verify([]*x509.Certificate{forged, n.leaf}, x509.ExtKeyUsageAny)
	refused(t, err, CodeOtherCluster)
	_, err = a.Roots().verify(a.roots.certs, x509.ExtKeyUsageAny)
	refused(t, err, CodeNotNode)
	_, err = a.Roots().verify(nil, x509.ExtKeyUsageAny)
	refused(t, err, CodeNoCertificate)
	_, err = a.Roots().verify([]*x509.Certificate{n.leaf, n.leaf, n.leaf, n.leaf, n.leaf}, x509.ExtKeyUsageAny)
	refused(t, err, CodeNotNode, "5 certificates")
}

func TestABridgeIsTrustedByThoseWhoKnowOnlyTheOldRoot(t *testing.T) {
	a := authority(t, "c-1")
	b := must[*Authority](t)(a.Rotate(noon))
	before, after := member(t, a, "n-1", RoleServer, noon), member(t, b, "n-2", RoleServer, noon)

	with := []*x509.Certificate{after.leaf, b.roots.crossSigned}
	if p, err := a.Roots().verify(with, x509.ExtKeyUsageAny); err != nil || p.Root != a.Roots().Newest() {
		t.Errorf("old root, new certificate: %+v, %v", p, err)
	}
	if p, err := b.Roots().verify(with, x509.ExtKeyUsageAny); err != nil || p.Root != b.Roots().Newest() {
		t.Errorf("both roots, new certificate: %+v, %v", p, err)
	}
	if p, err := b.Roots().verify([]*x509.Certificate{before.leaf}, x509.ExtKeyUsageAny); err != nil || p.Root != a.Roots().Newest() {
		t.Errorf("both roots, old certificate: %+v, %v", p, err)
	}
	_, err := b.Roots().OnlyNewest().verify([]*x509.Certificate{before.leaf, b.roots.crossSigned, a.roots.certs[0]}, x509.ExtKeyUsageAny)
	refused(t, err, CodeOtherCluster)
	if _, err := b.Rotate(noon); err == nil {
		t.Error("a second rotation began before the first was over")
	}
	next := must[*Authority](t)(OpenAuthority(b.Roots().OnlyNewest(), must[[]byte](t)(b.Key())))
	if _, err := next.Rotate(noon); err != nil {
		t.Error(err)
	}
}

func TestTheOldRootGoesWhenNobodyNeedsIt(t *testing.T) {
	a := authority(t, "c-1")
	b := must[*Authority](t)(a.Rotate(noon))
	old, newest := a.Roots().Newest(), b.Roots().Newest()
	if r, err := a.Roots().Retire(noon, nil); err != nil || r != a.Roots() {
		t.Errorf("one root: %v, %v", r, err)
	}
	for _, c := range []struct {
		name string
		now  time.Time
		held []Held
		want string // of the error
	}{
		{"too early", noon.Add(Life - time.Second), nil, "until at least 2026-03-02 12:00:00 UTC"},
		{"all renewed", noon.Add(Life), []Held{{"n-1", newest, noon}, {"n-2", newest, noon}}, ""},
		{"one has not", noon.Add(Life), []Held{{"n-1", old, noon.Add(Life)}, {"n-2", newest, noon}}, "needed by 1 of 2 nodes until they renew, or until 2026-05-31 12:00:00 UTC: n-1;"},
		{"one is not known", noon.Add(Life), []Held{{Node: "n-1", NotAfter: noon}}, "n-1"},
		{"one is away for good", noon.Add(Life + RenewGrace), []Held{{"n-1", old, noon.Add(Life)}}, ""},
	} {
		r, err := b.Roots().Retire(c.now, c.held)
		if c.want == "" {
			if err != nil || len(r.Fingerprints()) != 1 || !r.Trust(newest) || r.Trust(old) {
				t.Errorf("%s: %v, %v", c.name, r, err)
			}
		} else if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestRenewalIsAtTwoThirds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		life := time.Duration(rapid.Int64Range(int64(time.Hour), int64(1000*time.Hour)).Draw(t, "life"))
		node := rapid.StringMatching(`n-[0-9a-f]{12}`).Draw(t, "node")
		at := renewAfter(noon, noon.Add(life), noon, node)
		if at > life*2/3 || at < life*2/3-life/20-time.Second {
			t.Fatalf("renewed after %s of %s", at, life)
		}
		pass := time.Duration(rapid.Int64Range(0, int64(2*life)).Draw(t, "pass"))
		if got, want := renewAfter(noon, noon.Add(life), noon.Add(pass), node), max(0, at-pass); got != want {
			t.Fatalf("after %s: in %s, want %s", pass, got, want)
		}
		if renewAfter(noon, noon.Add(life), noon.Add(-1), node) != 0 {
			t.Fatal("a clock before the beginning waits")
		}
	})
	differ := map[time.Duration]bool{}
	for i := range 100 {
		differ[renewAfter(noon, noon.Add(Life), noon, fmt.Sprintf("n-%d", i))] = true
	}
	if len(differ) < 50 {
		t.Errorf("100 nodes renew at %d different times", len(differ))
	}
	a := authority(t, "c-1")
	id := member(t, a, "n-1", RoleServer, noon)
	if d := id.RenewAfter(noon); d < 14*time.Hour || d > 16*time.Hour {
		t.Errorf("renewed after %s", d)
	}
	rotated := must[*Identity](t)(id.WithRoots(must[*Authority](t)(a.Rotate(noon)).Roots()))
	if rotated.RenewAfter(noon) != 0 {
		t.Error("a certificate of the older root is not renewed at once")
	}
}

func TestIdentityOnDisk(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "identity.pem")
	if _, err := LoadIdentity(path); !errors.Is(err, ErrNoIdentity) {
		t.Fatalf("no file: %v", err)
	}
	a := must[*Authority](t)(authority(t, "c-1").Rotate(noon))
	id := member(t, a, "n-1", RoleWorker, noon)
	for range 2 {
		if err := id.Save(path); err != nil {
			t.Fatal(err)
		}
	}
	back := must[*Identity](t)(LoadIdentity(path))
	if back.Peer() != id.Peer() || !back.key.private.Equal(id.key.private) || !bytes.Equal(back.Roots().PEM(), id.Roots().PEM()) {
		t.Errorf("it came back as %+v", back.Peer())
	}
	if left := must[[]os.DirEntry](t)(os.ReadDir(dir)); len(left) != 1 {
		t.Errorf("files were left: %v", left)
	}
	whole := must[[]byte](t)(os.ReadFile(path))
	for n := 0; n < len(whole)-1; n += 97 {
		if err := os.WriteFile(path, whole[:n], 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := LoadIdentity(path); err == nil {
			t.Fatalf("%d of %d bytes were taken", n, len(whole))
		}
	}
	if err := errors.Join(os.WriteFile(path, whole, 0o600), os.Chmod(path, 0o640)); err != nil {
		t.Fatal(err)
	}
	if _, err := LoadIdentity(path); err == nil || !strings.Contains(err.Error(), "0640") {
		t.Errorf("others may read it: %v", err)
	}
	if _, err := NewIdentity(must[*Key](t)(NewKey()), id.leaf.Raw, id.roots); err == nil {
		t.Error("a certificate of another key was taken")
	}
}

func TestNothingPrintsASecret(t *testing.T) {
	a := authority(t, "c-1")
	id := member(t, a, "n-1", RoleServer, noon)
	tok, rec, err := NewToken(RoleServer, a.Roots(), noon)
	if err != nil {
		t.Fatal(err)
	}
	secrets := []string{
		id.key.private.D.String(), id.key.private.D.Text(16), a.key.D.String(), a.key.D.Text(16), //nolint:staticcheck // to look for it
		encoding.EncodeToString(tok.secret[:]), strings.Trim(fmt.Sprint(tok.secret), "[]"),
	}
	for _, v := range []any{a, id, id.key, tok, &tok, rec, Candidate{Token: tok}} {
		for _, format := range []string{"%v", "%+v", "%#v", "%s"} {
			text := fmt.Sprintf(format, v)
			for i, s := range secrets {
				if strings.Contains(text, s) {
					t.Errorf("%s of %T shows secret %d", format, v, i)
				}
			}
		}
	}
}
