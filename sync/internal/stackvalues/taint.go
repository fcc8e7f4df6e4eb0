package stackvalues

import (
	"slices"
	"strconv"
	"strings"

	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Taint records where the values of secret variables are substituted, so that they are masked under any name. A
// variable is secret if it is named like one, is the source of a secret, or is built from a secret variable in an
// env file.
type Taint struct {
	names       map[string]bool           // secret variables with an ordinary name
	assignments []envfile.Assignment      // of env files, not yet propagated
	byKey       map[string][]string       // substituted values by variable or label; "" for commands and URLs
	byLine      map[manifest.Pos][]string // substituted values by position
}

// maxTracked bounds the values recorded for one key. Beyond it, all values of the key are masked.
const maxTracked = 64

func newTaint() *Taint {
	return &Taint{names: map[string]bool{}, byKey: map[string][]string{}, byLine: map[manifest.Pos][]string{}}
}

// IsSecret reports whether a variable holds a secret.
func (t *Taint) IsSecret(variable string) bool {
	return t.names[variable] || manifest.Sensitive("env."+variable)
}

// addEnvFile records the assignments of an env file.
func (t *Taint) addEnvFile(list []envfile.Assignment) {
	for _, a := range list {
		if len(a.Uses) > 0 {
			t.assignments = append(t.assignments, a)
		}
	}
}

// Propagate marks the variables of env files that are built from secret ones.
func (t *Taint) Propagate() {
	for _, a := range t.assignments {
		if slices.ContainsFunc(a.Uses, t.IsSecret) {
			t.names[a.Name] = true
		}
	}
	t.assignments = nil
}

// AddSecret marks a variable as secret.
func (t *Taint) AddSecret(variable string) { t.names[variable] = true }

// TrackAt records that a secret was substituted on a line, whose problems must not quote it.
func (t *Taint) TrackAt(pos manifest.Pos, secret string) { track(t.byLine, pos, secret) }

// TrackKey records that a secret was substituted in a variable or label. The empty key stands for commands and URLs.
func (t *Taint) TrackKey(key, secret string) { track(t.byKey, key, secret) }

func track[K comparable](m map[K][]string, key K, value string) {
	if value != "" && len(m[key]) <= maxTracked && !slices.Contains(m[key], value) {
		m[key] = append(m[key], value)
	}
}

// Mark sets the sensitive fields of each service. Fields that their name already masks are left out.
func (t *Taint) Mark(stack *manifest.Stack) {
	if t.Propagate(); len(t.names)+len(t.byKey) == 0 {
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

// minMasked is the length of the shortest secret that is masked. Shorter ones would match ordinary words.
const minMasked = 4

// Mask hides the secrets that a problem quotes from its own line.
func (t *Taint) Mask(p *manifest.Problem) {
	for _, secret := range t.byLine[manifest.Pos{File: p.File, Line: p.Line}] {
		quoted := strconv.Quote(secret)
		if len(secret) >= minMasked {
			p.Message = strings.NewReplacer(secret, "***", quoted[1:len(quoted)-1], "***").Replace(p.Message)
		}
	}
}
