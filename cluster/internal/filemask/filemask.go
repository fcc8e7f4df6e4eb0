// Package filemask hides the secrets in the text of configuration files.
package filemask

import (
	"regexp"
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
	sqlPassword  = regexp.MustCompile(`(?i)(\bidentified (with \w+ )?by )['"].*`)
	// nameField and valueField match a variable that takes two lines, as in Kubernetes and ECS.
	nameField  = regexp.MustCompile(`(?i)^[\s{-]*"?name"?\s*[:=]\s*["']?([\w.-]+)["']?,?\s*(#.*)?$`)
	valueField = regexp.MustCompile(`(?i)^([\s{-]*)"?value"?\s*[:=]\s*`)
	bareKey    = regexp.MustCompile(`^\s*["']?\w[\w.-]*["']?:\s*$`)
	// flagItem matches a list item that is a flag without its value, and valueItem the start of one that is no flag.
	flagItem  = regexp.MustCompile(`^\s*- ["']?(--?[\w.-]+)["']?\s*$`)
	valueItem = regexp.MustCompile(`^\s*- ["']?[^-"']`)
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
	inKey := false
	secretIndent := -1
	startsList := false // YAML allows the items of a list at the indentation of its key
	for i, text := range lines {
		text = strings.TrimRight(text, "\r\n")
		indent := indentOf(text)
		inKey = inKey || strings.Contains(text, "-----BEGIN") && strings.Contains(text, "PRIVATE KEY")
		isItem := startsList && indent == secretIndent && strings.HasPrefix(text[indent:], "- ")
		switch {
		case indent == len(text):
			out[i] = text
		case inKey || isItem || secretIndent >= 0 && indent > secretIndent:
			out[i] = text[:indent] + Stars
			inKey = inKey && !strings.Contains(text, "-----END")
		case isSecretValue(lines, i):
			field := valueField.FindStringSubmatch(text)
			out[i] = field[0] + Stars
			secretIndent = len(field[1])
			startsList = false
		case i > 0 && valueItem.MatchString(text) && matchesSecretName(flagItem, lines[i-1]):
			out[i] = text[:indent] + "- " + Stars
		default:
			var namesSecret bool
			out[i], namesSecret = maskLine(text)
			secretIndent = -1
			isReference := i+1 < len(lines) && nameField.MatchString(text) && strings.TrimSpace(lines[i+1]) == "valueFrom:"
			if namesSecret && !isReference {
				secretIndent = indent
				startsList = bareKey.MatchString(text)
			}
		}
	}
	return out
}

// matchesSecretName reports whether the first group of a pattern finds a name like a secret's in a line.
func matchesSecretName(pattern *regexp.Regexp, line string) bool {
	m := pattern.FindStringSubmatch(strings.TrimRight(line, "\r\n"))
	return len(m) > 1 && isSecretName(m[1])
}

// isSecretValue reports whether a line has the value for a secret's name in an adjacent line of the same object.
func isSecretValue(lines []string, i int) bool {
	if !valueField.MatchString(lines[i]) {
		return false
	}
	continuesObject := func(i int) bool {
		text := strings.TrimSpace(lines[i])
		return !strings.HasPrefix(text, "-") && !strings.HasPrefix(text, "{")
	}
	return i > 0 && continuesObject(i) && matchesSecretName(nameField, lines[i-1]) ||
		i+1 < len(lines) && continuesObject(i+1) && matchesSecretName(nameField, lines[i+1])
}

func maskLine(text string) (masked string, namesSecret bool) {
	text = passwordHash.ReplaceAllLiteralString(manifest.MaskText(text), Stars)
	text = sqlPassword.ReplaceAllString(text, "${1}"+Stars)
	for _, m := range setting.FindAllStringSubmatchIndex(text, -1) {
		name := text[m[2]:m[3]]
		if !isSecretName(name) || isHarmless(text[:m[2]], name, text[m[3]:m[1]], text[m[1]:]) {
			continue
		}
		if m[1] == len(text) {
			return text, true
		}
		return text[:m[1]] + Stars, true
	}
	return text, false
}
