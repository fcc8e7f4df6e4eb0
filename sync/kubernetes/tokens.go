package kubernetes

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/stackvalues"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// In the input of gitops-render, a token replaces each placeholder, because templates and YAML leave a plain word alone.

const tokenPrefix = "gitopssealed"

var tokenPattern = regexp.MustCompile(tokenPrefix + `[0-9a-f]{16}`)

// tokenize replaces the placeholders of a text. It adds their values to sealed, unless that is nil.
func (l *loader) tokenize(text string, sealed map[string]string) string {
	for _, placeholder := range manifest.Placeholders(text) {
		token := tokenPrefix + manifest.Hash(placeholder)[:16]
		l.tokens[token], text = placeholder, strings.ReplaceAll(text, placeholder, token)
		if sealed != nil {
			sealed[token] = l.in.Values.Sealed.Disclose(placeholder)
		}
	}
	return text
}

func (l *loader) restoreTokens(text string) string {
	return tokenPattern.ReplaceAllStringFunc(text, func(token string) string { return cmp.Or(l.tokens[token], token) })
}

// restoreObject gives a rendered object its placeholders back.
func (l *loader) restoreObject(o *object) {
	mapScalars(o.root, func(text string) string {
		if text = l.restoreTokens(text); strings.Contains(strings.ToLower(text), tokenPrefix) {
			o.top().refuse("has a sealed variable that the chart has changed, as by shortening it; " +
				"give the chart an existing Secret instead")
		}
		return text
	})
}

// refuseDeciding reports sealed values on which more depends than the text that they are copied into.
func (l *loader) refuseDeciding(pos manifest.Pos, tokens []string, problem string) {
	var names []string
	for _, token := range tokens {
		names = append(names, l.in.Values.Sealed.Name(l.tokens[token]))
	}
	l.report.Errorf(stackvalues.RuleSealed, pos, "%s is sealed, but %s; if it is not secret, move it to a ConfigMap "+
		"or store it with `gitopsctl var set --stack %s --plain %s=VALUE`", strings.Join(names, " or "), problem, l.name, names[0])
}
