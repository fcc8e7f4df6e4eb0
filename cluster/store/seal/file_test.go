package seal

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
)

// What is encrypted to a person is read with that person's key, whole, and with no other.
func TestEncryptTo(t *testing.T) {
	person, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Repeat("a line of a backup\n", 10_000) // more than one chunk of age
	var file bytes.Buffer
	w, err := EncryptTo(&file, person.Public())
	if err != nil {
		t.Fatal(err)
	}
	if _, err = io.WriteString(w, text); err != nil {
		t.Fatal(err)
	}
	if err = w.Close(); err != nil {
		t.Fatal(err)
	}
	r, err := person.Decrypt(bytes.NewReader(file.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(r); err != nil || string(got) != text {
		t.Errorf("%d bytes of %d are read: %v", len(got), len(text), err)
	}
	if r, err = person.Decrypt(bytes.NewReader(file.Bytes()[:file.Len()-1])); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(r); err == nil {
		t.Error("a file that is cut short is read")
	}
	if _, err := newTestKey(t).Decrypt(bytes.NewReader(file.Bytes())); !errors.Is(err, ErrNotForKey) {
		t.Errorf("another key: %v", err)
	}
	if _, err := person.Decrypt(strings.NewReader("age-encryption.org/v1\nnonsense")); err == nil || !strings.Contains(err.Error(), "header is corrupt") {
		t.Errorf("a head that makes no sense: %v", err)
	}
}

// Keys that can't be meant are refused in words that don't repeat a private one.
func TestKeysOfPersons(t *testing.T) {
	const private = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX"
	for to, want := range map[string]string{"": "age1", "ssh-ed25519 AAAA": "age1", private: "this is a private key", "age1x": "age1"} {
		if err := CheckRecipient(to); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), private) {
			t.Errorf("%q: %v, want %s", to, err, want)
		}
	}
	for text, want := range map[string]string{
		"": "contains no key", "# only\n": "contains no key", private + "\n" + private: "more than one", "age1x": "with one key", private[:40]: "with one key",
	} {
		if _, err := ParseKey([]byte(text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), private[:30]) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
	if k, err := ParseKey([]byte("# created: today\r\n# public key: age1x\n" + private + "\n")); err != nil || CheckRecipient(k.Public()) != nil {
		t.Errorf("a file of age-keygen: %v", err)
	}
}

func newTestKey(t *testing.T) *Key {
	t.Helper()
	k, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return k
}
