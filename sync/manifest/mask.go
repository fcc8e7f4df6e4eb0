package manifest

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
)

const stars = "***"

// Masked is the JSON value that replaces a secret in all output.
const Masked = `"` + stars + `"`

// Mask hides both values of a change to a variable, label or option that is named like a secret.
// In all other changes it hides what [MaskValue] finds, and a value that is sealed on the other side.
func (c Change) Mask() Change {
	if !Sensitive(c.Path) {
		switch was, is := len(Placeholders(c.Old)), len(Placeholders(c.New)); {
		case was > is && c.New != "":
			c.New = Masked
		case was < is && c.Old != "":
			c.Old = Masked
		}
		c.Old, c.New = maskJSON(c.Path, c.Old), maskJSON(c.Path, c.New)
		return c
	}
	return c.hide()
}

// maskJSON decodes objects and lists first, because a text pattern could match across their elements.
func maskJSON(path, text string) string {
	isComposite := strings.HasPrefix(text, "{") || strings.HasPrefix(text, "[")
	if !isComposite || !json.Valid([]byte(text)) {
		return maskSetting(text, strings.FieldsFunc(path, func(r rune) bool { return r == '.' || r == '[' })...)
	}
	field := strings.ToLower(path[strings.LastIndex(path, ".")+1:])
	return string(Canonical(maskField("", field, decodeJSON([]byte(text)))))
}

// MaskValue hides the secrets in decoded JSON, in place: variables, labels and options that are named like a
// secret, arguments that follow such a flag, and what [MaskText] finds in any string.
func MaskValue(v any) any { return maskField("", "", v) }

// userNamed lists the objects whose keys are chosen by users.
var userNamed = []string{"env", "environment", "labels", "options"}

func maskField(owner, field string, v any) any {
	switch v := v.(type) {
	case map[string]any:
		for _, k := range slices.Sorted(maps.Keys(v)) {
			v[k] = maskField(field, strings.ToLower(k), v[k])
		}
	case []any:
		for _, i := range SecretArguments(v) {
			v[i] = stars
		}
		for i, e := range v {
			text, _ := e.(string)
			if key, _, ok := strings.Cut(text, "="); ok && Sensitive("env."+key) {
				v[i] = key + "=" + stars
			} else {
				v[i] = maskField(owner, field, e)
			}
		}
	case string:
		if slices.Contains(userNamed, owner) && Sensitive("env."+field) {
			return stars
		}
		return maskSetting(v, owner, field)
	}
	return v
}

var (
	urlPath = regexp.MustCompile(`(://[^/?#\s"]+)([/?][^\s"]*)`)
	urlWord = regexp.MustCompile(`[\w-]{16,}`)
	// randomWord matches a word that changes between digits and letters, or between cases, as only a generated one does.
	randomWord = regexp.MustCompile(`(\d[a-zA-Z].*){2}|([a-z][A-Z].*){3}`)
)

// maskSetting is [MaskText] for a value below some fields. In a variable, label or command, it also hides the keys that
// have no name, in the path or query of a URL. Elsewhere, such a word is a commit or a checksum.
func maskSetting(text string, fields ...string) string {
	text = MaskText(text)
	isFreeText := func(field string) bool { return slices.Contains(freeText, field) || slices.Contains(userNamed, field) }
	if !strings.Contains(text, "://") || !slices.ContainsFunc(fields, isFreeText) {
		return text
	}
	return urlPath.ReplaceAllStringFunc(text, func(url string) string {
		part := urlPath.FindStringSubmatch(url)
		return part[1] + urlWord.ReplaceAllStringFunc(part[2], func(word string) string {
			if randomWord.MatchString(word) {
				return stars
			}
			return word
		})
	})
}

func (c Change) hide() Change {
	if c.Old != "" {
		c.Old = Masked
	}
	if c.New != "" {
		c.New = Masked
	}
	c.Diff = ""
	return c
}

var (
	urlPassword = regexp.MustCompile(`(://[^/:\s"]*:)[^/\s"]+@`)
	// A user without a password in a URL is usually an access token, as in discord://TOKEN@ID.
	urlToken    = regexp.MustCompile(`([\w+-]*://)[^/:@?#\s"]+@(sha256:)?`)
	dsnPassword = regexp.MustCompile(`(\w:)[^\s"]+(@(?:tcp|unix)\()`)
	// The path of a chat service's webhook is its credential.
	webhookPath = regexp.MustCompile(
		`(hooks\.slack\.com/\w+/|discord(?:app)?\.com/api/(?:v\d+/)?webhooks/|api\.telegram\.org/bot)[\w/:-]+`)
	bearerToken = regexp.MustCompile(`(Bearer )[\w.~+/=-]{8,}`)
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
		text = urlToken.ReplaceAllStringFunc(text, maskURLUser)
		text = dsnPassword.ReplaceAllString(text, "${1}***${2}")
	}
	if strings.Contains(text, "https://") {
		text = webhookPath.ReplaceAllString(text, "${1}***")
	}
	text = bearerToken.ReplaceAllString(text, "${1}***")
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

// maskURLUser hides the user in a match of urlToken. SSH has no tokens, and a digest follows the name of an image.
func maskURLUser(match string) string {
	scheme, _, _ := strings.Cut(match, "://")
	if strings.Contains(scheme, "ssh") || !strings.HasSuffix(match, "@") {
		return match
	}
	return scheme + "://" + stars + "@"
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

// SecretArguments finds the arguments that follow a flag with a secret's name, as in ["--requirepass", VALUE].
func SecretArguments(list []any) []int {
	var out []int
	for i := 1; i < len(list); i++ {
		flag, _ := list[i-1].(string)
		value, _ := list[i].(string)
		if strings.HasPrefix(flag, "-") && !strings.HasPrefix(value, "-") && isSecretName(flag) {
			out = append(out, i)
		}
	}
	return out
}
