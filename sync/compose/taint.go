package compose

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/internal/yamlfile"
)

// freeTextKeys are the Compose and x-gitops keys that hold commands, URLs and queries.
var freeTextKeys = []string{"command", "entrypoint", "test", "exec", "http", "prometheus", "query"}

// traceSecrets finds the substitutions of secret variables in the files of a stack.
func traceSecrets(t *stackvalues.Taint, units []*unit) {
	for _, u := range units {
		for _, secret := range yamlfile.Pairs(yamlfile.Child(u.root, "secrets")) {
			if variable := yamlfile.Child(secret[1], "environment"); variable != nil {
				t.AddSecret(u.text(variable))
			}
		}
	}
	t.Propagate()
	for _, u := range units {
		if len(u.texts) > 0 {
			traceNode(t, u, u.root, "")
		}
	}
}

func traceNode(t *stackvalues.Taint, u *unit, n *yaml.Node, key string) {
	n = yamlfile.Deref(n)
	for i, c := range n.Content {
		if n.Kind != yaml.MappingNode {
			traceNode(t, u, c, key)
		} else if i%2 == 1 {
			traceNode(t, u, c, yamlfile.Deref(n.Content[i-1]).Value)
		}
	}
	text, hasVariables := u.texts[n]
	if !hasVariables {
		return
	}
	variables.Trace(n.Value, u.vars.Values, func(variable, value string) {
		if value == "" || !t.IsSecret(variable) {
			return
		}
		t.TrackAt(u.pos(n), value)
		t.TrackKey(key, value)
		if key == "environment" || key == "labels" || key == "args" { // the list form, NAME=VALUE
			name, _, _ := strings.Cut(text, "=")
			t.TrackKey(name, strings.TrimPrefix(value, name+"="))
		}
		if slices.Contains(freeTextKeys, key) { // a command is split into words after substitution
			for word := range strings.FieldsFuncSeq(value, isShellSyntax) {
				t.TrackKey("", strings.TrimSuffix(word, "/"))
			}
		}
	})
}

func isShellSyntax(r rune) bool { return strings.ContainsRune(" \t\r\n'\"\\;&|<>", r) }
