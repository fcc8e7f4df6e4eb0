package manifest

import (
	"regexp"
	"slices"
	"strings"
)

const stars = "***"

// Masked is the JSON value that replaces a secret in all output.
const Masked = `"` + stars + `"`

// Mask hides both values of a change to a variable, label or option that is named like a secret.
// In all other changes it hides what [MaskText] finds.
func (c Change) Mask() Change {
	if !Sensitive(c.Path) {
		c.Old, c.New = MaskText(c.Old), MaskText(c.New)
		return c
	}
	return c.hide()
}

func (c Change) hide() Change {
	if c.Old != "" {
		c.Old = Masked
	}
	if c.New != "" {
		c.New = Masked
	}
	return c
}

var (
	urlPassword = regexp.MustCompile(`(://[^/:\s"]*:)[^/\s"]+@`)
	// A user without a password in an HTTP URL is usually an access token.
	urlToken    = regexp.MustCompile(`(?i)(https?://)[^/:@?#\s"]+@`)
	dsnPassword = regexp.MustCompile(`(\w:)[^\s"]+(@(?:tcp|unix)\()`)
	assignment  = regexp.MustCompile(`[\w-]+=`)
	// assignedValue is a quoted or plain word. The text may be JSON, where double quotes are escaped.
	assignedValue = regexp.MustCompile(`^(?:'[^'"]*'|\\"[^"]*\\"|[^\s"\\]+)`)
	flagged       = regexp.MustCompile(`(--?[\w-]+)(\s+|"\s*,\s*")([^-\s"\\][^\s"\\]*)`)
)

// MaskText hides the secrets that can be recognized in any text: credentials in URLs, and values that
// follow a secret's name, as in --password VALUE, password=VALUE or ?token=VALUE.
func MaskText(text string) string {
	if strings.Contains(text, "@") {
		text = urlPassword.ReplaceAllString(text, "${1}***@")
		text = urlToken.ReplaceAllString(text, "${1}***@")
		text = dsnPassword.ReplaceAllString(text, "${1}***${2}")
	}
	if strings.Contains(text, "=") {
		text = maskAssignments(text)
	}
	if strings.Contains(text, "-") {
		text = flagged.ReplaceAllStringFunc(text, func(s string) string {
			if part := flagged.FindStringSubmatch(s); isSecretName(part[1]) {
				return part[1] + part[2] + stars
			}
			return s
		})
	}
	return text
}

// maskAssignments also looks inside values, as in addr=nas,password=VALUE. It masks to the end of the
// word, because a separator may be part of the password.
func maskAssignments(text string) string {
	var out strings.Builder
	done := 0
	for _, m := range assignment.FindAllStringIndex(text, -1) {
		if m[0] < done || !isSecretName(text[m[0]:m[1]-1]) {
			continue
		}
		if value := assignedValue.FindString(text[m[1]:]); value != "" {
			out.WriteString(text[done:m[1]] + stars)
			done = m[1] + len(value)
		}
	}
	return out.String() + text[done:]
}

// Sensitive reports whether the field at path is a variable, label or option named like a secret.
func Sensitive(path string) bool {
	path = strings.ToLower(path)
	if _, name, ok := strings.Cut(path, "env."); ok {
		return isSecretName(name)
	}
	return (strings.Contains(path, "options") || strings.Contains(path, "labels")) && isSecretName(path)
}

var (
	// secretFragments mark a secret anywhere in a name.
	secretFragments = strings.Fields(`password passwd passphrase secret token apikey api_key credential private_key
		privatekey access_key accesskey authkey authorization _dsn database_url webhook_url`)
	// secretWords mark a secret as a whole word, unless the name ends in one of the settingWords.
	secretWords  = strings.Fields("pass pwd pw salt pepper psk dsn")
	settingWords = strings.Fields(`alg algorithm audience backend class dir disabled domain domains enable enabled
		expiry host hostname hosts issuer length level manager method methods mode origins path port provider
		providers proxies realm required role rounds scope scopes timeout ttl type version`)
	// notAuthentication matches words that only look related to authentication.
	notAuthentication = regexp.MustCompile(`^author(s|ity|ities|name)?$`)
)

func isSecretName(name string) bool {
	words := strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return strings.ContainsRune("_-.", r) })
	if len(words) == 0 {
		return false
	}
	name, last := strings.Join(words, "_"), words[len(words)-1]
	switch {
	case last == "file": // a path
		return false
	case slices.ContainsFunc(secretFragments, func(f string) bool { return strings.Contains(name, f) }):
		return true
	case last == "key":
		return !strings.HasSuffix(name, "public_key") && !strings.HasSuffix("_"+name, "_pub_key")
	case slices.Contains(settingWords, last) || name == "oldpwd":
		return false
	case strings.HasSuffix(last, "pass") || strings.HasSuffix(last, "pwd"):
		return true
	}
	return slices.ContainsFunc(words, func(w string) bool {
		return slices.Contains(secretWords, w) || (strings.Contains(w, "auth") && !notAuthentication.MatchString(w))
	})
}
