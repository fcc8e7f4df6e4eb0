package trust

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Token lets one machine join. It is printed as one word and kept nowhere:
//
//	gitopsd1-ROLE-ROOT-SECRET-CHECK
//
// ROOT is the fingerprint of the root that the machine will trust, SECRET 128 random bits, CHECK a sum against typing errors.
type Token struct {
	Role   Role
	Root   Fingerprint
	secret [16]byte
}

const (
	tokenName    = "gitopsd"
	tokenVersion = "1"
	tokenLength  = 103 // all roles have six letters
)

// Word is the token as it is printed. Whoever reads it can join: it belongs into no log.
func (t Token) Word() string {
	body := strings.Join([]string{tokenName + tokenVersion, string(t.Role), t.Root.String(), encoding.EncodeToString(t.secret[:])}, "-")
	return body + "-" + checksum(body)
}

func checksum(body string) string {
	sum := sha256.Sum256([]byte(body))
	return encoding.EncodeToString(sum[:4])
}

// String hides the secret.
func (t Token) String() string { return "join token " + t.ID() }

// GoString hides the secret.
func (t Token) GoString() string { return t.String() }

// ID is what the token is called in lists: the beginning of its hash.
func (t Token) ID() string { return t.hash()[:8] }

func (t Token) hash() string { return Fingerprint(sha256.Sum256(t.secret[:])).String() }

// errNewToken is the way out of a token that can't be read.
const errNewToken = "copy it again, or create a new one with `gitopsctl token create`"

// ParseToken reads a token as it is printed; white space around it and capitals don't matter. Errors say what is wrong and never quote it.
func ParseToken(word string) (Token, error) {
	t, err := parseToken(strings.ToLower(strings.TrimSpace(word)))
	if err != nil {
		return Token{}, fmt.Errorf("invalid join token: %w", err)
	}
	return t, nil
}

func parseToken(word string) (Token, error) {
	parts := strings.Split(word, "-")
	version, ours := strings.CutPrefix(parts[0], tokenName)
	switch {
	case word == "":
		return Token{}, errors.New("the token is empty; " + errNewToken)
	case !ours || version == "" || strings.Trim(version, "0123456789") != "":
		return Token{}, errors.New("expected the prefix " + tokenName + tokenVersion + "-: " + errNewToken)
	case version != tokenVersion:
		return Token{}, fmt.Errorf(
			"token version %.9s is not supported (expected version %s); install the cluster's version of gitopsd",
			version, tokenVersion)
	case len(word) < tokenLength:
		return Token{}, fmt.Errorf("the token is truncated (%d of %d characters); %s", len(word), tokenLength,
			errNewToken)
	case len(word) > tokenLength:
		return Token{}, fmt.Errorf("the token is too long (%d characters, expected %d); %s", len(word), tokenLength,
			errNewToken)
	}
	typo := errors.New("checksum mismatch; " + errNewToken)
	if len(parts) != 5 {
		return Token{}, typo
	}
	t := Token{Role: Role(parts[1])}
	secret, err := encoding.DecodeString(parts[3])
	if t.Root.UnmarshalText([]byte(parts[2])) != nil || err != nil || len(secret) != len(t.secret) {
		return Token{}, typo
	}
	copy(t.secret[:], secret)
	if _, err := ParseRole(parts[1]); err != nil || t.Word() != word { // its sum, or spare bits
		return Token{}, typo
	}
	return t, nil
}

// Record is what the log keeps of a token. Who reads it can't join by it: the hash is of 128 random bits.
type Record struct {
	Hash    string    `json:"hash"`
	Role    Role      `json:"role"`
	Expires time.Time `json:"expires"`
	UsedBy  string    `json:"usedBy,omitempty"` // the node that joined with it
	// UsedKey is the key that the node joined with: it may present the token again, even after its end, as it must when the answer was lost, or the machine's power before it was
	// written down.
	UsedKey Fingerprint `json:"usedKey,omitzero"`
	UsedAt  time.Time   `json:"usedAt,omitzero"`
}

// NewToken makes a token that pins the newest root, and what the log keeps of it.
func NewToken(role Role, roots *Roots, expires time.Time) (Token, Record, error) {
	if _, err := ParseRole(string(role)); err != nil {
		return Token{}, Record{}, fmt.Errorf("create join token: %w", err)
	}
	t := Token{Role: role, Root: roots.Newest()}
	rand.Read(t.secret[:])
	return t, Record{Hash: t.hash(), Role: role, Expires: expires}, nil
}

// ID is that of the token.
func (r Record) ID() string { return r.Hash[:min(len(r.Hash), 8)] }

// Check says whether a machine with a key may join by a token: nil, or a refusal. r is the record by the token's id, nil where the log has none; roots
// are the cluster's. nil is also for the key that used the token: it joins as r.UsedBy again, if that node was not removed since.
func (r *Record) Check(t Token, key Fingerprint, roots *Roots, now time.Time) error {
	switch {
	case !roots.Trust(t.Root):
		return Refuse(CodeOtherCluster, "token %s is from another cluster or predates the last CA rotation; "+
			"create a new one with `gitopsctl token create`", t.ID())
	case r == nil, subtle.ConstantTimeCompare([]byte(r.Hash), []byte(t.hash())) == 0:
		return Refuse(CodeTokenUnknown,
			"token %s is unknown or was removed; create a new one with `gitopsctl token create`", t.ID())
	case r.UsedBy != "" && subtle.ConstantTimeCompare(r.UsedKey[:], key[:]) == 0:
		return Refuse(CodeTokenUsed, "single-use token %s was used by node %s at %s; "+
			"create a new one with `gitopsctl token create`. If you do not recognize that node, "+
			"remove it with `gitopsctl node rm %s`", t.ID(), r.UsedBy, stamp(r.UsedAt), r.UsedBy)
	case r.UsedBy == "" && !now.Before(r.Expires):
		return Refuse(CodeTokenExpired, "token %s expired at %s; create a new one with `gitopsctl token create`",
			t.ID(), stamp(r.Expires))
	}
	return nil
}

// Use is the record after a node joined with the token. The log takes it in place of exactly the record that was checked, so that of two machines one joins.
func (r Record) Use(node string, key Fingerprint, now time.Time) Record {
	r.UsedBy, r.UsedKey, r.UsedAt = node, key, now
	return r
}
