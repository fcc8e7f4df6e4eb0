package git

import (
	"fmt"
	"path"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"
)

// allowedSigner is one line of an allowed_signers file; the format is that of ssh-keygen(1), ALLOWED SIGNERS.
type allowedSigner struct {
	principals  string
	key         ssh.PublicKey
	namespaces  []string // empty: any
	after       time.Time
	before      time.Time
	fingerprint string
}

// name is how a signer is shown.
func (a allowedSigner) name() string {
	return printable(a.principals, 100) + " (" + a.fingerprint + ")"
}

// parseAllowedSigners parses an allowed_signers file. An invalid line is an error, because skipping it would silently
// drop a key or its restrictions.
func parseAllowedSigners(text string) ([]allowedSigner, error) {
	var all []allowedSigner
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		s, err := parseSignerLine(line)
		if err != nil {
			return nil, fail(InvalidSource, fmt.Sprintf("line %d of allowed signers %s", i+1, err.Error()),
				"each line is: principal[,principal…] [options] key-type key [comment]")
		}
		all = append(all, s)
	}
	if len(all) == 0 {
		return nil, fail(InvalidSource, "verify is ssh, but no allowed signer is set",
			"set at least one line: mail@example.com ssh-ed25519 AAAA…")
	}
	return all, nil
}

func parseSignerLine(line string) (allowedSigner, error) {
	principals, rest, ok := cutField(line)
	if !ok {
		return allowedSigner{}, fmt.Errorf("has only one field")
	}
	s := allowedSigner{principals: principals}
	field, after, _ := cutField(rest)
	if !isKeyType(field) {
		if err := s.parseOptions(field); err != nil {
			return s, err
		}
		rest = after
		field, _, _ = cutField(rest)
	}
	key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(rest))
	if err != nil || !isKeyType(field) {
		return s, fmt.Errorf("has no readable key")
	}
	if _, ok := key.(*ssh.Certificate); ok {
		return s, fmt.Errorf("has a certificate instead of a key")
	}
	if t := key.Type(); t == "ssh-dss" {
		return s, fmt.Errorf("has a DSA key, which is too weak")
	}
	s.key = key
	s.fingerprint = ssh.FingerprintSHA256(key)
	return s, nil
}

func isKeyType(s string) bool {
	return strings.HasPrefix(s, "ssh-") || strings.HasPrefix(s, "ecdsa-") || strings.HasPrefix(s, "sk-")
}

// cutField takes the first blank-separated field; blanks inside double quotes belong to it.
func cutField(s string) (field, rest string, more bool) {
	quoted := false
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '"':
			quoted = !quoted
		case (c == ' ' || c == '\t') && !quoted:
			return strings.ReplaceAll(s[:i], `"`, ""), strings.TrimLeft(s[i:], " \t"), true
		}
	}
	return strings.ReplaceAll(s, `"`, ""), "", false
}

func (a *allowedSigner) parseOptions(list string) error {
	// Namespaces are themselves a comma-separated list, so a part without = continues the previous one.
	var current string
	for _, part := range strings.Split(list, ",") {
		key, value, ok := strings.Cut(part, "=")
		if !ok && current == "namespaces" {
			a.namespaces = append(a.namespaces, part)
			continue
		}
		current = strings.ToLower(key)
		var err error
		switch current {
		case "namespaces":
			a.namespaces = append(a.namespaces, value)
		case "valid-after":
			a.after, err = parseSignerTime(value)
		case "valid-before":
			a.before, err = parseSignerTime(value)
		case "cert-authority":
			return fmt.Errorf("uses cert-authority, which gitopsd does not support: list the keys themselves")
		default:
			return fmt.Errorf("has the unknown option %q", printable(key, 40))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// parseSignerTime reads YYYYMMDD or YYYYMMDDHHMM[SS], in UTC with the suffix Z, else in local time.
func parseSignerTime(v string) (time.Time, error) {
	loc := time.Local
	digits, utc := strings.CutSuffix(strings.ToUpper(v), "Z")
	if utc {
		loc = time.UTC
	}
	layout, ok := map[int]string{8: "20060102", 12: "200601021504", 14: "20060102150405"}[len(digits)]
	if ok {
		if t, err := time.ParseInLocation(layout, digits, loc); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("has the date %q, which is not of the form YYYYMMDD or YYYYMMDDHHMM[SS], with Z for UTC",
		printable(v, 40))
}

// refuses returns why the signer's options reject a Git signature of this date, or "".
func (a allowedSigner) refuses(when time.Time) string {
	if !a.allowsGitNamespace() {
		return "is not allowed for the namespace git"
	}
	day := "2006-01-02"
	hasValidityPeriod := !a.after.IsZero() || !a.before.IsZero()
	switch {
	case hasValidityPeriod && when.IsZero():
		return "has a validity period, and the commit has no readable date"
	case !a.after.IsZero() && when.Before(a.after):
		return "is valid only after " + a.after.Format(day)
	case !a.before.IsZero() && !when.Before(a.before):
		return "was valid only before " + a.before.Format(day)
	}
	return ""
}

func (a allowedSigner) allowsGitNamespace() bool {
	isAllowed := len(a.namespaces) == 0
	for _, namespace := range a.namespaces {
		pattern, isNegated := strings.CutPrefix(namespace, "!")
		if matches, _ := path.Match(pattern, sshNamespace); !matches {
			continue
		}
		if isNegated {
			return false // a negation overrides all other patterns
		}
		isAllowed = true
	}
	return isAllowed
}
