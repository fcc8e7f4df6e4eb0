package compose

import (
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// taint records where the values of secret variables are substituted, so that they are masked under
// any name. A variable is secret if it is named like one, is the source of a Compose secret, or is
// built from a secret variable in an env file.
type taint struct {
	names       map[string]bool           // secret variables with an ordinary name
	assignments []assignment              // of env files, not yet propagated
	byKey       map[string][]string       // substituted values by variable or label; "" for commands and URLs
	byLine      map[manifest.Pos][]string // substituted values by position
}

// maxTracked bounds the values recorded for one key. Beyond it, all values of the key are masked.
const maxTracked = 64

// freeTextKeys are the Compose and x-gitops keys that hold commands, URLs and queries.
var freeTextKeys = []string{"command", "entrypoint", "test", "exec", "http", "prometheus", "query"}

func newTaint() *taint {
	return &taint{names: map[string]bool{}, byKey: map[string][]string{}, byLine: map[manifest.Pos][]string{}}
}

func (t *taint) isSecret(variable string) bool {
	return t.names[variable] || manifest.Sensitive("env."+variable)
}

// addEnvFile records the assignments of an env file.
func (t *taint) addEnvFile(list []assignment) {
	for _, a := range list {
		if len(a.uses) > 0 {
			t.assignments = append(t.assignments, a)
		}
	}
}

func (t *taint) propagate() {
	for _, a := range t.assignments {
		if slices.ContainsFunc(a.uses, t.isSecret) {
			t.names[a.name] = true
		}
	}
	t.assignments = nil
}

// trace finds the substitutions of secret variables in the files of a stack.
func (t *taint) trace(units []*unit) {
	for _, u := range units {
		for _, secret := range pairs(child(u.root, "secrets")) {
			if variable := child(secret[1], "environment"); variable != nil {
				t.names[u.text(variable)] = true
			}
		}
	}
	t.propagate()
	for _, u := range units {
		if len(u.texts) > 0 {
			t.walk(u, u.root, "")
		}
	}
}

func (t *taint) walk(u *unit, n *yaml.Node, key string) {
	n = target(n)
	for i, c := range n.Content {
		if n.Kind != yaml.MappingNode {
			t.walk(u, c, key)
		} else if i%2 == 1 {
			t.walk(u, c, target(n.Content[i-1]).Value)
		}
	}
	text, hasVariables := u.texts[n]
	if !hasVariables {
		return
	}
	x := expander{vars: newVariables(u.vars.values), text: n.Value, observe: func(variable, value string) {
		if value == "" || !t.isSecret(variable) {
			return
		}
		track(t.byLine, u.pos(n), value)
		track(t.byKey, key, value)
		if key == "environment" || key == "labels" || key == "args" { // the list form, NAME=VALUE
			name, _, _ := strings.Cut(text, "=")
			track(t.byKey, name, strings.TrimPrefix(value, name+"="))
		}
		if slices.Contains(freeTextKeys, key) { // a command is split into words after substitution
			for word := range strings.FieldsFuncSeq(value, isShellSyntax) {
				track(t.byKey, "", strings.TrimSuffix(word, "/"))
			}
		}
	}}
	_, _ = x.run(n.Value) // expandAll reported the error
}

func isShellSyntax(r rune) bool { return strings.ContainsRune(" \t\r\n'\"\\;&|<>", r) }

func track[K comparable](m map[K][]string, key K, value string) {
	if value != "" && len(m[key]) <= maxTracked && !slices.Contains(m[key], value) {
		m[key] = append(m[key], value)
	}
}

// mark sets the sensitive fields of each service. Fields that their name already masks are left out.
func (t *taint) mark(stack *manifest.Stack) {
	if t.propagate(); len(t.names)+len(t.byKey) == 0 {
		return
	}
	for i := range stack.Services {
		stack.Services[i].MarkSensitive(func(key, value string) bool {
			if manifest.Sensitive("env." + key) {
				return false
			}
			holds := func(secret string) bool { return strings.Contains(value, secret) }
			return t.names[key] || len(t.byKey[key]) > maxTracked || slices.ContainsFunc(t.byKey[key], holds)
		})
	}
}

// minMasked is the length below which a secret cannot be told apart from the words of a message.
const minMasked = 4

// mask hides the secrets that a problem quotes from its own line.
func (t *taint) mask(p *manifest.Problem) {
	for _, secret := range t.byLine[manifest.Pos{File: p.File, Line: p.Line}] {
		if quoted := strconv.Quote(secret); len(secret) >= minMasked {
			p.Message = strings.NewReplacer(secret, "***", quoted[1:len(quoted)-1], "***").Replace(p.Message)
		}
	}
}
