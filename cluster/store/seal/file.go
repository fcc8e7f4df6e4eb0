package seal

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"
)

// This file holds what leaves the cluster as a whole, as a backup does: one age file to the X25519 key of a person.

// ErrNotForKey says that a file is encrypted to another key than the one given.
var ErrNotForKey = errors.New("the file is encrypted to another key")

// CheckRecipient says why a text is not the public key of a person that files are encrypted to: age1…, as age-keygen prints it.
func CheckRecipient(to string) error {
	_, err := age.ParseX25519Recipient(to)
	switch {
	case err == nil:
		return nil
	case strings.HasPrefix(to, "AGE-SECRET-KEY-"): // it is not repeated
		return errors.New("this is a private key: remove it from your shell history, and pass the public key " +
			"that `age-keygen -y FILE` prints")
	}
	return fmt.Errorf("%.100q is not an age X25519 public key (age1..., 62 characters); see `age-keygen`", to)
}

// EncryptTo begins an age file to a public key. What is written goes to w encrypted; the file is whole when Close returned nil.
func EncryptTo(w io.Writer, to string) (io.WriteCloser, error) {
	if err := CheckRecipient(to); err != nil {
		return nil, err
	}
	r, err := age.ParseX25519Recipient(to)
	if err != nil {
		return nil, err
	}
	return age.Encrypt(w, r)
}

// Decrypt reads an age file that EncryptTo wrote to this key. The reader fails where the file was changed or is cut short.
func (k *Key) Decrypt(r io.Reader) (io.Reader, error) {
	in := bufio.NewReader(r)
	const intro = "age-encryption.org/"
	if head, _ := in.Peek(len(intro)); string(head) != intro {
		return nil, errors.New("not an age file")
	}
	out, err := age.Decrypt(in, k.identity)
	var other *age.NoIdentityMatchError
	switch {
	case errors.As(err, &other):
		return nil, ErrNotForKey
	case err != nil:
		return nil, fmt.Errorf("the header is corrupt or truncated: %w", err)
	}
	return out, nil
}

// ParseKey reads the file of a person's private key, as age-keygen writes it: one key, and comments.
func ParseKey(text []byte) (*Key, error) {
	var found *Key
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		id, err := age.ParseX25519Identity(line)
		if err != nil { // age's error may quote the line
			return nil, errors.New("read the private key: expected an `age-keygen` file with one key and no passphrase")
		}
		if found != nil {
			return nil, errors.New("read the private key: the file has more than one key; pass only the backup's key")
		}
		found = &Key{id}
	}
	if found == nil {
		return nil, errors.New("read the private key: the file contains no key")
	}
	return found, nil
}
