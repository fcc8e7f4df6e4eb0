package filetemplate

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/template"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

var errWork = fmt.Errorf("its functions handle more than %s of text; look for a loop", manifest.Bytes(maxWork))

func (r *run) step(n int) (string, error) {
	if r.steps += n; r.steps > maxSteps {
		return "", fmt.Errorf("its loops take more than %d steps", maxSteps)
	}
	return "", nil
}

// spend counts bytes before a function produces them. text/template turns a function's panic into an error.
func (r *run) spend(bytes int) {
	if r.work += bytes; r.work > maxWork {
		panic(errWork)
	}
}

// measure counts a function's arguments, as often as its result may contain them.
func (r *run) measure(times int, args ...any) {
	for _, arg := range args {
		r.spend(times * (1 + len(fmt.Sprint(arg))))
	}
}

var wideVerb = regexp.MustCompile(`%[^a-zA-Z%]*(\d{3}|\*)`)

func (r *run) printf(format string, args ...any) (string, error) {
	if wideVerb.MatchString(format) {
		return "", errors.New("a width must be a number below 100")
	}
	r.spend(100*strings.Count(format, "%") + len(format))
	r.measure(1+strings.Count(format, "%"), args...)
	return fmt.Sprintf(format, args...), nil
}

func (r *run) values(path string) (map[string]string, error) {
	if values, ok := r.Stored[path]; ok {
		return values, nil
	}
	return nil, fmt.Errorf("%s is not stored", path)
}

// secret has the shape of Vault's response, for both versions of its KV store.
func (r *run) secret(path string) (struct{ Data map[string]any }, error) {
	texts, err := r.values(path)
	r.spend(len(texts))
	values := make(map[string]any, len(texts))
	for _, key := range slices.Sorted(maps.Keys(texts)) {
		values[key] = texts[key]
	}
	for _, key := range r.JSONKeys[path] {
		r.spend(len(texts[key]))
		decoder := json.NewDecoder(strings.NewReader(texts[key]))
		decoder.UseNumber() // as in Vault's client
		if value := any(nil); decoder.Decode(&value) == nil {
			values[key] = value
		}
	}
	data := map[string]any{"data": values}
	maps.Copy(data, values)
	return struct{ Data map[string]any }{data}, err
}

func (r *run) variable(name string) (string, error) {
	if value, ok := r.Variables[name]; ok {
		return value, nil
	}
	return "", fmt.Errorf("%s is not set", name)
}

// decoded hides the value in an error, and the error in a trial.
func (r *run) decoded(err error) error {
	if err == nil || r.IsTrial {
		return nil
	}
	return errors.New("the value has another format")
}

func (r *run) functions() template.FuncMap {
	service := func(name string) []Instance { return r.Data.Services[name] }
	all := template.FuncMap{
		"step": r.step, "printf": r.printf,
		"env":     func(name string) string { return r.Data.Env[name] },
		"service": service, "nomadService": service,
		"secret": r.secret, "nomadVar": r.values,
		"variable": r.variable, "key": r.variable,
		"keyOrDefault": func(name, fallback string) string {
			if value, ok := r.Variables[name]; ok {
				return value
			}
			return fallback
		},
		"add":   func(a, b int) int { return a + b },
		"split": r.split,
		"join": func(with string, list []string) string {
			r.measure(len(list), with)
			r.measure(1, list)
			return strings.Join(list, with)
		},
		"replaceAll": func(from, to, text string) string {
			r.measure(1+len(to), text)
			return strings.ReplaceAll(text, from, to)
		},
		"toJSON": func(v any) (string, error) {
			r.measure(1, v)
			data, err := json.Marshal(v)
			return string(data), err
		},
		"parseInt": func(text string) (int, error) { n, err := strconv.Atoi(text); return n, r.decoded(err) },
		"base64Decode": func(text string) (string, error) {
			r.measure(1, text)
			data, err := base64.StdEncoding.DecodeString(text)
			return string(data), r.decoded(err)
		},
	}
	text := func(name string, f func(string) string) {
		all[name] = func(s string) string { r.measure(1, s); return f(s) }
	}
	text("toLower", strings.ToLower)
	text("toUpper", strings.ToUpper)
	text("trimSpace", strings.TrimSpace)
	text("base64Encode", func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) })
	builtIn := func(name string, f func(...any) string) {
		all[name] = func(args ...any) string { r.measure(1, args...); return f(args...) }
	}
	builtIn("print", fmt.Sprint)
	builtIn("println", fmt.Sprintln)
	builtIn("html", template.HTMLEscaper)
	builtIn("js", template.JSEscaper)
	builtIn("urlquery", template.URLQueryEscaper)
	return all
}

var assignment = regexp.MustCompile(`^(?:export\s+)?([A-Za-z_][\w./-]*)\s*=\s*(.*)$`)

// ParseEnv reads NAME=VALUE lines into env. A value in double quotes has JSON's escapes, and one in single quotes none.
func ParseEnv(text string, env map[string]string) error {
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		m := assignment.FindStringSubmatch(line)
		if m == nil {
			return fmt.Errorf("line %d of its output is not NAME=VALUE", i+1)
		}
		value, rest, isClosed := m[2], "", true
		switch {
		case strings.HasPrefix(value, `"`):
			decoder := json.NewDecoder(strings.NewReader(m[2]))
			isClosed = decoder.Decode(&value) == nil
			rest = m[2][decoder.InputOffset():]
		case strings.HasPrefix(value, "'"):
			value, rest, isClosed = strings.Cut(value[1:], "'")
		}
		if rest = strings.TrimSpace(rest); !isClosed || rest != "" && rest[0] != '#' {
			return fmt.Errorf("the value of %s in its output has unbalanced quotes; pass it through toJSON", m[1])
		}
		env[m[1]] = value
	}
	return nil
}
