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

// Word returns the token's text, including the secret. Anyone who reads it can join, so it must never be logged.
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

// ID returns the token's name in listings, which is a prefix of its hash.
func (t Token) ID() string { return t.hash()[:8] }

func (t Token) hash() string { return Fingerprint(sha256.Sum256(t.secret[:])).String() }

// errNewToken is the remediation for a token that cannot be parsed.
const errNewToken = "copy it again, or create a new one with `gitopsctl token create`"

// ParseToken parses a token, ignoring case and surrounding white space. Errors describe the problem and never quote the
// token.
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
	if _, err := ParseRole(parts[1]); err != nil || t.Word() != word { // a wrong checksum, or nonzero padding bits
		return Token{}, typo
	}
	return t, nil
}

// Record is what the Raft log stores about a token. It cannot be used to join, because it holds only a hash of the
// 128-bit secret.
type Record struct {
	Hash    string    `json:"hash"`
	Role    Role      `json:"role"`
	Expires time.Time `json:"expires"`
	UsedBy  string    `json:"usedBy,omitempty"` // the node that joined with it
	// UsedKey is the key that the node joined with. That key may present the token again, even after it expires. This
	// is needed if the response was lost, or the machine lost power before saving it.
	UsedKey Fingerprint `json:"usedKey,omitzero"`
	UsedAt  time.Time   `json:"usedAt,omitzero"`
}

// NewToken creates a token that pins the newest root, and its record for the Raft log.
func NewToken(role Role, roots *Roots, expires time.Time) (Token, Record, error) {
	if _, err := ParseRole(string(role)); err != nil {
		return Token{}, Record{}, fmt.Errorf("create join token: %w", err)
	}
	t := Token{Role: role, Root: roots.Newest()}
	rand.Read(t.secret[:])
	return t, Record{Hash: t.hash(), Role: role, Expires: expires}, nil
}

// Check returns nil if a machine with this key may join with the token, and a refusal otherwise. r is the record with
// the token's ID, or nil if there is none. roots are the cluster's roots. Check also accepts the key that already used
// the token: it joins as r.UsedBy again, unless that node has been removed.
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
