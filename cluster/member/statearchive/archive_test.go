package statearchive

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const canary = "c4n4ry-value-of-a-secret"

// made is a backup of some facts and files for a person, and what it was made of.
type made struct {
	person *seal.Key
	file   []byte
	plain  []byte // the archive in it
	hash   string
	blobs  map[string][]byte
}

func newMade(t testing.TB) made {
	t.Helper()
	fatal := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	node, err := seal.NewKey()
	fatal(err)
	m := made{blobs: map[string][]byte{}}
	m.person, err = seal.NewKey()
	fatal(err)
	secret, err := seal.Seal("shop/db", []byte(canary), map[string]string{"n1": node.Public(), "n2": m.person.Public()})
	fatal(err)
	items := state.Item{state.Set("shop/db", secret), state.Set("cluster", state.Cluster{ID: "c-1", Pool: []string{"10.0.0.0/8"}})}
	for n := range 600 { // more than one part
		items = append(items, state.Set(state.EventKey(time.Unix(int64(n), 0), 0), state.Event{Kind: "test", Reason: state.Reason{Message: strings.Repeat("x", 3000)}}))
	}
	facts := state.New()
	_, err = facts.Try(time.Unix(1, 0).UTC(), []state.Item{items})
	fatal(err)
	out, err := SealTo(facts.View(), node, "n1", m.person.Public())
	fatal(err)
	m.hash = out.View().Hash()
	var digests []string
	for n := range 3 {
		data := []byte(strings.Repeat(fmt.Sprint(n), 100*n))
		m.blobs[blob.Digest(data)] = data
		digests = append(digests, blob.Digest(data))
	}
	var b bytes.Buffer
	fatal(WriteFrom(&b, m.person.Public(), Header{Version: "1.2.3", Made: time.Unix(2, 0).UTC(), Cluster: "c-1", Node: "alpha", Index: 7}, out, digests,
		func(digest string) (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(m.blobs[digest])), nil }))
	m.file = b.Bytes()
	r, err := m.person.Decrypt(bytes.NewReader(m.file))
	fatal(err)
	m.plain, err = io.ReadAll(r)
	fatal(err)
	return m
}

// keep takes blobs as blob.Store.PutAs does.
func keep(into map[string][]byte) func(string, io.Reader) error {
	return func(digest string, r io.Reader) error {
		b, err := io.ReadAll(r)
		if err == nil && blob.Digest(b) != digest {
			err = blob.ErrDamaged
		}
		into[digest] = b
		return err
	}
}

// What was written is read again, secrets open with the person's key on the node that it is restored to and for nobody else, and no value is in clear, neither in the file
// nor in the archive that is encrypted in it.
func TestWriteAndRead(t *testing.T) {
	m := newMade(t)
	if bytes.Contains(m.file, []byte(canary)) || bytes.Contains(m.plain, []byte(canary)) {
		t.Error("a value is in clear")
	}
	got := map[string][]byte{}
	h, facts, err := Read(bytes.NewReader(m.file), m.person, keep(got))
	if err != nil {
		t.Fatal(err)
	}
	if want := (Header{Format, "1.2.3", time.Unix(2, 0).UTC(), "c-1", "alpha", 7}); h != want {
		t.Errorf("the header is %+v", h)
	}
	if facts.View().Hash() != m.hash || len(got) != len(m.blobs) {
		t.Errorf("the facts have another hash, or there are %d blobs", len(got))
	}
	e, _ := facts.View().Secrets.Get("shop/db")
	if len(e.Value.Keys) != 1 || e.Value.Keys[Holder] == nil {
		t.Errorf("the secret is sealed to others, too: %d", len(e.Value.Keys))
	}
	next, err := seal.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	there, err := SealFor(facts.View(), m.person, map[string]string{"n9": next.Public()})
	if err != nil {
		t.Fatal(err)
	}
	e, _ = there.View().Secrets.Get("shop/db")
	if value, err := next.Open(e.Value, "n9"); err != nil || string(value) != canary {
		t.Errorf("the secret does not open on the node: %v", err)
	}
}

// A backup that is cut short anywhere, or changed anywhere, is refused in words; so is what is none.
func TestRefused(t *testing.T) {
	m := newMade(t)
	nobody := func(string, io.Reader) error { return nil }
	for n := range 40 {
		cut := len(m.file) * n / 40
		if _, _, err := Read(bytes.NewReader(m.file[:cut]), m.person, nobody); !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrForeign) {
			t.Errorf("cut after %d bytes: %v", cut, err)
		}
		changed := slices.Clone(m.file)
		changed[cut] ^= 1
		if _, _, err := Read(bytes.NewReader(changed), m.person, nobody); err == nil {
			t.Errorf("byte %d is changed, and it is read", cut)
		}
		cut = len(m.plain) * n / 40
		if _, _, err := Unpack(bytes.NewReader(m.plain[:cut]), nobody); !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrForeign) {
			t.Errorf("the archive is cut after %d bytes: %v", cut, err)
		}
	}
	other, err := seal.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := Read(bytes.NewReader(m.file), other, nobody); !errors.Is(err, seal.ErrNotForKey) {
		t.Errorf("another key: %v", err)
	}
	var foreign bytes.Buffer
	w, err := seal.EncryptTo(&foreign, m.person.Public())
	if err == nil {
		_, err = w.Write([]byte("a letter"))
	}
	if err = errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	for what, c := range map[string]struct {
		plain, want string
		file        []byte
	}{
		"an empty file":           {file: []byte{}, want: "not an age file"},
		"a text":                  {file: []byte("hello"), want: "not an age file"},
		"another age file":        {file: foreign.Bytes(), want: "of another type"},
		"a newer format":          {plain: strings.Replace(string(m.plain), `{"format":1`, `{"format":2`, 1), want: "format 2, but this version supports 1 to 1; install gitopsd 1.2.3"},
		"what follows the end":    {plain: string(m.plain) + "x", want: "1 bytes of trailing data"},
		"fewer files than it had": {plain: strings.Replace(string(m.plain), `"blobs":3}`, `"blobs":4}`, 1), want: "expected 603 lines and 4 files, found 603 and 3"},
	} {
		if c.file != nil {
			_, _, err = Read(bytes.NewReader(c.file), m.person, nobody)
		} else {
			_, _, err = Unpack(strings.NewReader(c.plain), nobody)
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", what, err, c.want)
		}
	}
	full := errors.New("the disk is full")
	if _, _, err := Read(bytes.NewReader(m.file), m.person, func(string, io.Reader) error { return full }); !errors.Is(err, full) || errors.Is(err, ErrDamaged) {
		t.Errorf("what the disk says: %v", err)
	}
}

// FuzzUnpack: whatever is encrypted, reading it ends, and what is read without an error is whole.
func FuzzUnpack(f *testing.F) {
	facts := state.New()
	if _, err := facts.Try(time.Unix(1, 0).UTC(), []state.Item{{state.Set("cluster", state.Cluster{ID: "c-1"})}}); err != nil {
		f.Fatal(err)
	}
	var b bytes.Buffer
	a := archive{tar.NewWriter(&b), time.Unix(1, 0)}
	file := []byte("a file")
	read := func(string) (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(file)), nil }
	if err := errors.Join(a.write(Header{Format: Format}, facts, []string{blob.Digest(file)}, read), a.Close()); err != nil {
		f.Fatal(err)
	}
	if _, _, err := Unpack(bytes.NewReader(b.Bytes()), keep(map[string][]byte{})); err != nil {
		f.Fatal(err)
	}
	f.Add(b.Bytes())
	f.Add(b.Bytes()[:b.Len()/2])
	f.Fuzz(func(t *testing.T, data []byte) {
		got := map[string][]byte{}
		h, facts, err := Unpack(bytes.NewReader(data), keep(got))
		if err == nil && (facts == nil || h.Format != Format) {
			t.Errorf("it is read, and has no facts: %+v", h)
		}
	})
}

// Mounted files may be larger than any other entry of a backup.
func TestLargeBlobIsRestored(t *testing.T) {
	const size = 100 << 20
	key, err := seal.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	r, w := io.Pipe()
	defer r.Close()
	go func() {
		open := func(string) (io.ReadCloser, error) { return io.NopCloser(io.LimitReader(endless{}, size)), nil }
		digests := []string{"sha256:" + strings.Repeat("a", 64)}
		w.CloseWithError(WriteFrom(w, key.Public(), Header{}, state.New(), digests, open))
	}()
	var got int64
	_, _, err = Read(r, key, func(_ string, blob io.Reader) (err error) {
		got, err = io.Copy(io.Discard, blob)
		return err
	})
	if err != nil || got != size {
		t.Errorf("restored %d bytes: %v", got, err)
	}
}

type endless struct{}

func (endless) Read(b []byte) (int, error) { return len(b), nil }
