package git

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ProtonMail/go-crypto/openpgp"
	"github.com/ProtonMail/go-crypto/openpgp/armor"
	"github.com/ProtonMail/go-crypto/openpgp/packet"
)

func wantError(t *testing.T, err error, reason Reason, text string) {
	t.Helper()
	if !errors.Is(err, reason) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %s with %q", err, reason, text)
	}
}

func TestTagIsFoundFromItsCommitOverSSH(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	tagged := b.push(map[string]string{"a": "1"})
	b.run("", "tag", "-a", "-m", "one", "v1", tagged)
	b.push(map[string]string{"a": "2"})
	spec := newSSH(t, b).spec(b)
	spec.Tag = "v1"
	if _, err := fetch(testCtx(t), newStore(t, Limits{}), spec, Tip{Ref: "v1", Commit: tagged}); err != nil {
		t.Error(err)
	}
}

func TestDeletedLargeFileDoesNotBlock(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	b.push(map[string]string{"a": "1", "large": strings.Repeat("x", 5000)})
	url, ca := tlsServer(t, gitHTTP(b, nil))
	specs := []Spec{b.spec(), newSSH(t, b).spec(b), {Name: "shop", URL: url + "/repo.git", Auth: Auth{Token: canary, CA: ca}}}
	for _, want := range []bool{false, true} {
		for _, spec := range specs {
			s := newStore(t, Limits{Object: 4000})
			report := s.Test(testCtx(t), spec)
			if _, err := pull(t, s, spec); (err == nil) != want || hasPassed(report) != want {
				t.Errorf("%s, file deleted: %v; sync: %v; test:\n%+v", spec.Location(), want, err, report)
			}
		}
		b.push(map[string]string{"a": "1"})
	}
}

func TestPacksOfGitMaintenance(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	b.push(map[string]string{"a": "1"})
	for range 2 {
		b.run("", "maintenance", "run", "--task=loose-objects")
	}
	if got := readCheckout(t, mustPull(t, newStore(t, Limits{}), b.spec()).Dir); got["a"] != "1" {
		t.Errorf("got %v", got)
	}
}

func TestZeroPaddedDirectoryMode(t *testing.T) {
	t.Parallel()
	b := newRepo(t)
	tree := b.rawTree(line{modeFile, "d.txt", b.blob("")}, line{"040000", "d", b.tree(map[string]string{"a": "1"})})
	b.ref("refs/heads/main", b.commitTree(tree))
	if got := readCheckout(t, mustPull(t, newStore(t, Limits{}), b.spec()).Dir); got["d/a"] != "1" {
		t.Errorf("got %v", got)
	}
}

func TestRetryAfterIsHonored(t *testing.T) {
	t.Parallel()
	for _, header := range []string{"3600", time.Now().Add(time.Hour).UTC().Format(http.TimeFormat)} {
		var requests atomic.Int32
		url, ca := tlsServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			w.Header().Set("Retry-After", header)
			http.Error(w, "quota exceeded", http.StatusTooManyRequests)
		}))
		spec := Spec{Name: "shop", URL: url + "/limited.git", Auth: Auth{CA: ca}}
		for range 3 {
			_, err := pull(t, newStore(t, Limits{}), spec)
			wantError(t, err, Unreachable, "(status 429): quota exceeded")
		}
		holds.Delete(spec.pollKey())
		if n := requests.Load(); n != 1 {
			t.Errorf("Retry-After %s: %d requests, want 1", header, n)
		}
	}
}

func TestStalledServers(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	url, ca := tlsServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		packAnswer("0008NAK\n0009\x01PACK")(w, r)
		if r.Method == http.MethodPost {
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}
	}))
	b := newRepo(t)
	spec := newSSH(t, b).spec(b)
	spec.Auth.CA = ca
	for _, base := range []string{url, "http://" + silent.Addr().String(), "ssh://" + silent.Addr().String()} {
		spec.URL = base + "/x"
		_, err := pull(t, newStore(t, Limits{Stall: 200 * time.Millisecond}), spec)
		wantError(t, err, TimedOut, "sent no data for 200ms")
	}
}

func TestKnownHostsEntries(t *testing.T) {
	key := " " + pubLine(newSigner(t))
	k, err := readKnownHosts(strings.Join([]string{
		"old.test 1024 35 1234567", "|1|broken" + key, "[open" + key, "!" + key, "#off.test" + key,
		"a.test,[b.test]:2222,::1" + key + " a comment of several words\r", "*.c.test,!x.c.test" + key,
	}, "\n"))
	if err != nil {
		t.Fatal(err)
	}
	for addr, want := range map[string]int{"a.test:22": 1, "b.test:2222": 1, "[::1]:22": 1, "y.c.test:22": 1, "x.c.test:22": 0} {
		if got := len(k.entries(addr)); got != want {
			t.Errorf("%s has %d entries, want %d", addr, got, want)
		}
	}
	_, err = readKnownHosts("a.test" + key + "\n@revoked" + key)
	wantError(t, err, InvalidSource, "known_hosts:2: invalid @revoked entry")
}

func TestKnownHostsWithoutHOME(t *testing.T) {
	me, err := user.Current()
	if err != nil {
		t.Skip("the current user is not in the user database:", err)
	}
	t.Setenv("HOME", "")
	if got := systemKnownHosts(); !slices.Contains(got, filepath.Join(me.HomeDir, ".ssh", "known_hosts")) {
		t.Errorf("got %q", got)
	}
}

func TestNegatedSignerNamespaces(t *testing.T) {
	for list, want := range map[string]bool{"*,!git": false, "!g*,git": false, "!file": false, "*,!file": true} {
		signer, err := parseSignerLine(fmt.Sprintf("a namespaces=%q %s", list, pubLine(newSigner(t))))
		if got := signer.refuses(time.Now()) == ""; err != nil || got != want {
			t.Errorf("%s: allowed %v, want %v: %v", list, got, want, err)
		}
	}
}

func TestRepeatedGPGKeysAreMerged(t *testing.T) {
	for name, c := range map[string]struct {
		lifetime uint32
		change   func(*openpgp.Entity) error
		want     string
	}{
		"revoked key": {0, func(e *openpgp.Entity) error { return e.RevokeKey(packet.KeyRetired, "", nil) }, "revoked"},
		"revoked subkey": {0, func(e *openpgp.Entity) error {
			return e.RevokeSubkey(&e.Subkeys[1], packet.KeyRetired, "", nil)
		}, "revoked"},
		"renewed subkey": {60, func(e *openpgp.Entity) error {
			sub := e.Subkeys[1]
			sub.Sig.CreationTime, sub.Sig.KeyLifetimeSecs = time.Now().Add(-time.Minute), nil
			return sub.Sig.SignKey(sub.PublicKey, e.PrivateKey, nil)
		}, "<nil>"},
	} {
		config := &packet.Config{Algorithm: packet.PubKeyAlgoEdDSA, Time: func() time.Time { return time.Now().Add(-time.Hour) }}
		e, _ := newEntity(t, "Key", config)
		config.KeyLifetimeSecs = c.lifetime
		var signature, before, after bytes.Buffer
		export := func(to io.Writer) error {
			w, _ := armor.Encode(to, openpgp.PublicKeyType, nil)
			return errors.Join(e.Serialize(w), w.Close())
		}
		err := errors.Join(e.AddSigningSubkey(config), openpgp.ArmoredDetachSign(&signature, e, strings.NewReader("x"), config),
			export(&before), c.change(e), export(&after))
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range []string{before.String() + "\n" + after.String(), after.String() + "\n" + before.String()} {
			ring, err := readKeyring(text)
			if err == nil {
				_, err = checkGPG(signed{payload: []byte("x")}, signature.String(), ring)
			}
			if !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%s: got %v, want %s", name, err, c.want)
			}
		}
	}
}
