package deployment

import (
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file finds the secrets of a spec that have another value now, and where that comes from.

// NewValue is a secret whose value has changed.
type NewValue struct {
	Secret   string
	From, To string   // references
	Names    []string // the secret, or the sealed variables that it holds and that a user has edited
	IsStored bool     // a user has set it; otherwise it is from Git or from a secret store
	IsCanary bool     // it was set with --canary
	Fits     bool     // it has all sealed variables that the old spec needs
}

// NewValuesOf returns the secrets of old that have another value in next. If that is nil, it returns those that a user
// has replaced in the cluster.
func NewValuesOf(v *state.View, s *state.Stack, old, next *manifest.Service) (all []NewValue) {
	for i := range old.Containers {
		c := &old.Containers[i]
		for _, use := range c.Secrets {
			current, isKnown := v.Secrets.Get(use.Secret)
			value := NewValue{Secret: use.Secret, From: use.Ref, To: current.Value.Ref, Names: []string{use.Secret}, Fits: true}
			if next != nil {
				value.To, isKnown = refIn(next, use.Secret)
			}
			if !isKnown || value.To == value.From || use.Target == manifest.TemplateValuesTarget { // templates follow in place
				continue
			}
			value.IsStored = current.Value.Stack == "" && !strings.HasPrefix(use.Secret, manifest.SealedPrefix)
			value.IsCanary = current.Value.IsCanary
			if !value.IsStored {
				value.addVariables(v, s, c, use)
			}
			if next != nil && use.HoldsValues() {
				value.Fits = hasPlaceholdersOf(next.Container(c.Name), c)
			}
			if next != nil || value.IsStored {
				all = append(all, value)
			}
		}
	}
	return all
}

func refIn(spec *manifest.Service, secret string) (ref string, isUsed bool) {
	for i := range spec.Containers {
		for _, use := range spec.Containers[i].Secrets {
			if use.Secret == secret {
				return use.Ref, true
			}
		}
	}
	return "", false
}

// addVariables describes a value by the stored variables that were edited after the old one was rendered.
func (value *NewValue) addVariables(v *state.View, s *state.Stack, c *manifest.Container, use manifest.SecretUse) {
	_, former, _ := v.SecretOf(use)
	edits := VariableEdits(v, s)
	used := strings.Join(placeholdersOf(c), "")
	var names []string
	for _, name := range state.Keys(edits.At) {
		prefix, _, _ := strings.Cut(strings.TrimPrefix(manifest.Placeholder("", name), "[[sealed."), ".")
		isUsed := strings.Contains(used, "[[sealed."+prefix+".")
		if edits.At[name].After(former.Value.SetAt) && (isUsed || !use.HoldsValues()) {
			names = append(names, name)
			value.IsCanary = value.IsCanary || slices.Contains(edits.Canary, name)
		}
	}
	if len(names) > 0 && use.HoldsValues() { // no spec says which variables a file has
		value.IsStored = true
		value.Names = names
	}
}

func placeholdersOf(c *manifest.Container) (all []string) {
	c.MapSealable(func(text string) string {
		all = append(all, manifest.Placeholders(text)...)
		return text
	})
	return all
}

// hasPlaceholdersOf reports whether a container, which may be nil, uses all sealed variables of another.
func hasPlaceholdersOf(c, other *manifest.Container) bool {
	if c == nil {
		return false
	}
	have := placeholdersOf(c)
	return !slices.ContainsFunc(placeholdersOf(other), func(p string) bool { return !slices.Contains(have, p) })
}

// VariableEdits returns when and how the variables that apply to a stack last changed.
func VariableEdits(v *state.View, s *state.Stack) state.VariableEdit {
	all := state.VariableEdit{At: map[string]time.Time{}}
	for _, stack := range []string{"", s.Name} {
		e, _ := state.VariableEdits.Get(v, s.Source+"/"+stack)
		all.Canary = append(all.Canary, e.Value.Canary...)
		for _, name := range state.Keys(e.Value.At) {
			if at := e.Value.At[name]; at.After(all.At[name]) {
				all.At[name] = at
			}
		}
	}
	return all
}

// HasRotatedStable reports whether the stable release has got new secrets during an unfinished or failed update.
// No deployment has had it then.
func HasRotatedStable(s *state.Stack) bool {
	isStable := func(o state.Outcome) bool { return o.WorkingRelease() == s.Stable.Release }
	return s.Stable != nil && s.Outcome.Release != s.Stable.Release && !isStable(s.Outcome) && !slices.ContainsFunc(s.History, isStable)
}

// AdviseCorrection returns the advice that takes a change back.
func AdviseCorrection(stack string, t state.Trigger) string { return correctionOf(stack, t) }
