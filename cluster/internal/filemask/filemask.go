// Package filemask hides the secrets in the text of configuration files.
package filemask

import (
	"regexp"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Stars replaces a secret.
const Stars = "***"

var (
	// secretFile matches the names of files that hold credentials without naming them.
	secretFile = regexp.MustCompile(
		`(?i)(\.(key|pem|p12|jks)|(^|/)(id_[a-z0-9]+|shadow|userlist\.txt))$|` +
			`(passw|secret|credential|token|pgpass|netrc|htdigest)[^/]*$`)
	// setting matches a name and what separates it from its value in YAML, JSON, INI, XML and nginx files.
	setting = regexp.MustCompile(`([\w.-]+)(["'\]]*\s*[:=>,]+\s*|["']?\s+|["']?$)`)
	// passwordHash matches the crypt format, as in $2y$10$... and $apr1$....
	passwordHash = regexp.MustCompile(`\$+(2[abxy]?|apr1|[156y]|argon2\w*|pbkdf2[\w-]*)\$\S+`)
)

// IsSecretFile reports whether a file's name says that all of it is secret.
func IsSecretFile(name string) bool { return secretFile.MatchString(name) }

// Text returns the masked content of a file.
func Text(name, text string) string {
	if IsSecretFile(name) {
		return Stars
	}
	return strings.Join(Lines(strings.Split(text, "\n")), "\n")
}

// Lines hides private keys, password hashes, what [manifest.MaskText] finds, and the rest of a line after a name
// like a secret's. It also hides the lines that are indented below such a name.
func Lines(lines []string) []string {
	out := make([]string, len(lines))
	inKey, secretIndent := false, -1
	for i, text := range lines {
		text = strings.TrimRight(text, "\r\n")
		indent := len(text) - len(strings.TrimLeft(text, " \t"))
		inKey = inKey || strings.Contains(text, "-----BEGIN") && strings.Contains(text, "PRIVATE KEY")
		switch {
		case indent == len(text):
			out[i] = text
		case inKey || secretIndent >= 0 && indent > secretIndent:
			out[i] = text[:indent] + Stars
			inKey = inKey && !strings.Contains(text, "-----END")
		default:
			var namesSecret bool
			if out[i], namesSecret = maskLine(text); namesSecret {
				secretIndent = indent
			} else {
				secretIndent = -1
			}
		}
	}
	return out
}

func maskLine(text string) (masked string, namesSecret bool) {
	text = passwordHash.ReplaceAllLiteralString(manifest.MaskText(text), Stars)
	for _, m := range setting.FindAllStringSubmatchIndex(text, -1) {
		name := strings.ToLower(text[m[2]:m[3]])
		// In nginx, proxy_pass and its relatives name a server.
		module, isPass := strings.CutSuffix(name, "_pass")
		isUpstream := isPass && strings.HasSuffix(text, ";") &&
			slices.Contains([]string{"proxy", "fastcgi", "uwsgi", "scgi", "grpc", "memcached"}, module)
		if isUpstream || !manifest.Sensitive("env."+name) {
			continue
		}
		if m[1] == len(text) {
			return text, true
		}
		return text[:m[1]] + Stars, true
	}
	return text, false
}
