// Package sops decrypts files that SOPS encrypted for age recipients.
//
// SOPS encrypts each value with AES-GCM under one data key, bound to the value's path, and stores an
// encrypted SHA-512 of all values as the MAC. [Parse] needs no key. [File.Decrypt] returns nothing
// unless the MAC matches. No error quotes the file's content.
package sops

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"filippo.io/age"
	"filippo.io/age/armor"
)

// Marker starts every encrypted value.
const Marker = "ENC[AES256_GCM,"

const (
	maxRecipients = 100
	maxValues     = 20_000
	maxPath       = 1024 // bytes of the keys that lead to a value
	dataKeySize   = 32
	kindComment   = "comment"
)

var ciphertext = regexp.MustCompile(`ENC\[AES256_GCM,data:([\w+/=]*),iv:([\w+/=]+),tag:([\w+/=]+),type:(\w+)\]`)

// HasCiphertext reports whether data contains an encrypted value.
func HasCiphertext(data []byte) bool {
	return bytes.Contains(data, []byte(Marker)) && ciphertext.Match(data)
}

// ReplaceCiphertext applies f to each encrypted value in a text.
func ReplaceCiphertext(text string, f func(string) string) string {
	return ciphertext.ReplaceAllStringFunc(text, f)
}

// Error is a problem at a line of an encrypted file.
type Error struct {
	Line    int
	Message string
}

func (e *Error) Error() string { return e.Message }

func damaged(line int, what string) error {
	return &Error{line, what + "; restore the file from Git history, and edit it only with sops"}
}

// Format is the syntax of a file.
type Format int

// The formats of SOPS.
const (
	Dotenv Format = iota
	YAML
	JSON
	INI
	Binary
)

// Value is one scalar of a file.
type Value struct {
	Name   string // its key, if it is at the top level
	Line   int
	Stored string // as in the file
	Text   string // decrypted; set by Decrypt
	IsBool bool   // an unencrypted boolean, which Stored has in the spelling of the MAC

	path string // keys, each followed by a colon
	kind string // str, int, float, bool, time, bytes or comment; set by Decrypt
}

// IsEncrypted reports whether the value is ciphertext in the file.
func (v *Value) IsEncrypted() bool { return strings.HasPrefix(v.Stored, Marker) }

// File is a parsed SOPS file.
type File struct {
	Format Format
	Values []*Value // in file order

	metadata map[string]string // flattened, as in age__list_0__map_enc
	macLine  int
	block    cipher.Block
	emit     func() ([]byte, error)
}

var (
	dotenvMetadata = regexp.MustCompile(`(?m)^sops_(mac|version|lastmodified)=`)
	iniMetadata    = regexp.MustCompile(`(?m)^\[sops\]\r?$`)
	yamlMetadata   = regexp.MustCompile(`(?m)^sops:`)
)

// Parse reads an encrypted file. The content decides the format; the name only distinguishes JSON
// from binary data, which SOPS wraps in JSON.
func Parse(name string, data []byte) (*File, error) {
	f := &File{metadata: map[string]string{}, macLine: 1}
	var err error
	switch {
	case bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")):
		err = f.parseJSON(name, data)
	case dotenvMetadata.Match(data):
		err = f.parseDotenv(string(data))
	case iniMetadata.Match(data):
		err = f.parseINI(string(data))
	case yamlMetadata.Match(data):
		err = f.parseYAML(data)
	}
	switch {
	case err != nil:
		return nil, err
	case f.metadata["mac"] == "":
		return nil, damaged(1, "the file has encrypted values but no SOPS MAC")
	case len(f.Values) > maxValues:
		return nil, &Error{1, fmt.Sprintf("the file has more than %d values; split it", maxValues)}
	case f.metadata[ageField(0, "enc")] == "":
		return nil, &Error{f.macLine, "the file has no age recipient (PGP, KMS and key groups are not supported); " +
			"encrypt it for the output of `gitopsctl sops recipient`"}
	}
	return f, nil
}

func ageField(i int, name string) string { return fmt.Sprintf("age__list_%d__map_%s", i, name) }

func (f *File) setMetadata(key, value string, line int) {
	f.metadata[key] = strings.ReplaceAll(value, `\n`, "\n")
	if key == "mac" {
		f.macLine = line
	}
}

func (f *File) add(v Value) *Value {
	f.Values = append(f.Values, &v)
	return &v
}

// Decrypt verifies the file with one of the age keys and returns its plaintext. Call it once.
func (f *File) Decrypt(keys []string) ([]byte, error) {
	if err := f.unwrapDataKey(keys); err != nil {
		return nil, err
	}
	sum := sha512.New()
	onlyEncrypted := strings.EqualFold(f.metadata["mac_only_encrypted"], "true")
	if onlyEncrypted {
		prefix := sha256.Sum256([]byte("sops"))
		sum.Write(prefix[:])
	}
	mustEncrypt := f.encryptionRule()
	for _, v := range f.Values {
		if err := f.decryptValue(v); err != nil {
			return nil, err
		}
		if isOutsideMAC := onlyEncrypted && !v.IsEncrypted(); isOutsideMAC && v.Stored != "" && mustEncrypt(v.path) {
			return nil, damaged(v.Line, "the value is not encrypted, although the file's rules require it")
		}
		if v.kind != kindComment && (v.IsEncrypted() || !onlyEncrypted) {
			sum.Write([]byte(v.Text))
		}
	}
	modified, _ := time.Parse(time.RFC3339, f.metadata["lastmodified"]) // a wrong time fails below
	mac, _, ok := f.open(f.metadata["mac"], modified.Format(time.RFC3339))
	if !ok || subtle.ConstantTimeCompare([]byte(mac), fmt.Appendf(nil, "%X", sum.Sum(nil))) != 1 {
		return nil, damaged(f.macLine, "MAC mismatch: the file was changed after it was encrypted")
	}
	return f.emit()
}

func (f *File) decryptValue(v *Value) error {
	if !v.IsEncrypted() {
		v.Text = v.Stored
		return nil
	}
	var ok bool
	if v.Text, v.kind, ok = f.open(v.Stored, v.path); !ok || !v.matchesKind() {
		return damaged(v.Line, "the value fails authentication: it was changed, renamed or moved")
	}
	return nil
}

// matchesKind checks the type, which SOPS does not authenticate.
func (v *Value) matchesKind() bool {
	switch v.kind {
	case "int", "float":
		_, err := strconv.ParseFloat(v.Text, 64)
		return err == nil
	case "bool":
		b, err := strconv.ParseBool(v.Text)
		v.Text = macText(b)
		return err == nil
	case kindComment:
		return v.Name == ""
	}
	return slices.Contains([]string{"str", "bytes", "time"}, v.kind)
}

// macText formats a scalar as it enters the MAC.
func macText(value any) string {
	switch v := value.(type) {
	case nil:
		return ""
	case bool:
		if v {
			return "True"
		}
		return "False"
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64)
	case time.Time:
		return v.Format(time.RFC3339Nano)
	}
	return fmt.Sprint(value)
}

// unwrapDataKey tries only the entries that name one of the keys, which bounds the work.
func (f *File) unwrapDataKey(keys []string) error {
	for _, key := range keys {
		identity, err := age.ParseX25519Identity(key)
		if err != nil {
			return errors.New("a stored age key is invalid; import it again with `gitopsctl sops import`")
		}
		recipient := identity.Recipient().String()
		for i := range maxRecipients {
			if f.metadata[ageField(i, "recipient")] == recipient {
				return f.unwrapWith(identity, f.metadata[ageField(i, "enc")])
			}
		}
	}
	return &Error{f.macLine, "no age key for this file is available; add the output of `gitopsctl sops recipient` " +
		"with `sops updatekeys`, or add your key with `gitopsctl sops import`"}
}

func (f *File) unwrapWith(identity age.Identity, wrapped string) error {
	const maxWrapped = 2048 // room for a few stanzas; SOPS writes one
	var key []byte
	r, err := age.Decrypt(armor.NewReader(io.LimitReader(strings.NewReader(wrapped), maxWrapped)), identity)
	if err == nil {
		key, err = io.ReadAll(r)
	}
	defer clear(key)
	if err != nil || len(key) != dataKeySize {
		return damaged(f.macLine, "the file's data key cannot be decrypted")
	}
	f.block, err = aes.NewCipher(key)
	return err
}

// open decrypts one value.
func (f *File) open(stored, associated string) (text, kind string, ok bool) {
	m := ciphertext.FindStringSubmatch(stored)
	if len(m) == 0 || m[0] != stored {
		return "", "", false
	}
	data, errData := base64.StdEncoding.DecodeString(m[1])
	nonce, errNonce := base64.StdEncoding.DecodeString(m[2])
	tag, errTag := base64.StdEncoding.DecodeString(m[3])
	gcm, err := cipher.NewGCMWithNonceSize(f.block, len(nonce))
	if errors.Join(errData, errNonce, errTag, err) != nil {
		return "", "", false
	}
	plain, err := gcm.Open(nil, nonce, append(data, tag...), []byte(associated))
	return string(plain), m[4], err == nil
}

// openComments decrypts the comments in a text, with prefix before each further line. The MAC does
// not cover comments, so one that cannot be decrypted is emptied.
func (f *File) openComments(text, path, prefix string) string {
	return ReplaceCiphertext(text, func(stored string) string {
		plain, _, ok := f.open(stored, path)
		if !ok {
			plain, _, _ = f.open(stored, ":")
		}
		return strings.ReplaceAll(plain, "\n", "\n"+prefix)
	})
}
