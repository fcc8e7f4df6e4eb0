package admission

import (
	"context"
	"encoding/json"
	"regexp"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file compares the secrets of a directory that a client rendered. See [api.StandIn].

// completeSecrets substitutes the stored variables in the secrets of a local directory, and drops the values that
// may not be those of a deployment.
func (rv *Reviewer) completeSecrets(ctx context.Context, b *manifest.Bundle) error {
	if !slices.ContainsFunc(b.Stacks, func(s manifest.Stack) bool { return len(s.SecretValues) > 0 }) {
		return nil
	}
	v := rv.View()
	values, err := rv.cfg.Secrets.Values(v, b.Source)
	if err != nil {
		return err
	}
	if err := addSuccessions(b, values); err != nil {
		return err
	}
	for i := range b.Stacks {
		st := &b.Stacks[i]
		variables, complete := variablesByStandIn(values.Sets, st), map[string][]byte{}
		// A client has none of the values that a chart has generated, and generates others.
		_, isGenerated := v.Secrets.Get(manifest.RememberedName(st.Name))
		for name, draft := range st.SecretValues {
			value, ok := revealSecret(draft, holdsValues(st, name), variables)
			if stored, exists := v.Secrets.Get(name); ok && exists && isGenerated {
				ref, err := rv.cfg.Secrets.ValueRef(ctx, st.Name, name, value)
				if err != nil {
					return err
				}
				ok = ref == stored.Value.Ref
			}
			if ok {
				complete[name] = value
			}
		}
		st.SecretValues = complete
	}
	return nil
}

// variablesByStandIn returns the values that a stack may use.
func variablesByStandIn(sets []manifest.VariableSet, stack *manifest.Stack) manifest.SealedValues {
	out := manifest.SealedValues{}
	for _, set := range sets {
		if set.AppliesTo(stack.Name, stack.Node) || set.From != "" { // stacks with the same reference share its values
			for _, variable := range set.Variables {
				if set.Mounted {
					variable.Value = string(variable.FileContent())
				}
				out[api.StandIn(set, variable.Name)] = variable.Value
			}
		}
	}
	return out
}

// holdsValues reports whether a secret is the JSON object with the values of a container's placeholders.
func holdsValues(st *manifest.Stack, secret string) bool {
	isUse := func(u manifest.SecretUse) bool { return u.Secret == secret && u.HoldsValues() }
	for i := range st.Services {
		for k := range st.Services[i].Containers {
			if slices.ContainsFunc(st.Services[i].Containers[k].Secrets, isUse) {
				return true
			}
		}
	}
	return false
}

// revealSecret substitutes the stand-ins of a secret. It fails if one is unknown or the values exceed a secret's size.
func revealSecret(draft []byte, isObject bool, variables manifest.SealedValues) ([]byte, bool) {
	texts := manifest.SealedValues{}
	if !isObject {
		texts[""] = string(draft)
	} else if json.Unmarshal(draft, &texts) != nil {
		return nil, false
	}
	size := 0
	for key, text := range texts {
		for _, standIn := range manifest.Placeholders(text) {
			value, isKnown := variables[standIn]
			if size += len(value); !isKnown || size > manifest.MaxSecret {
				return nil, false
			}
		}
		texts[key] = variables.Reveal(text)
	}
	if isObject {
		return manifest.Canonical(texts), true
	}
	return []byte(texts[""]), true
}

// uncomparedSteps returns a step for each stack with stored secrets whose new values are unknown.
func uncomparedSteps(v *state.View, b *manifest.Bundle, steps []plan.Step) (out []plan.Step) {
	for i := range b.Stacks {
		st := &b.Stacks[i]
		unknown := slices.DeleteFunc(slices.Clone(st.Secrets), func(s manifest.Secret) bool {
			_, isSupplied := st.SecretValues[s.Name]
			return s.External || isSupplied || v.Secrets.Ref(s.Name) == nil
		})
		if len(unknown) > 0 && !api.IsSettled(steps, st.Name) {
			step := api.UncomparedStep(b.Source, st.Name, unknown)
			if b.Revision.Commit != "" { // they are in a secret store, so the advice to push does not apply
				cause, _ := step.Reason.Split()
				step.Reason = state.Reason{ID: step.Reason.ID, Message: cause}
			}
			out = append(out, step)
		}
	}
	return out
}

var secretRef = regexp.MustCompile(`hmac-sha256:[0-9a-f]+`)

// hideRefs removes the keyed hashes of secrets from the steps. Whoever can plan a value and see its hash can test
// guesses.
func hideRefs(steps []plan.Step) {
	for _, s := range steps {
		for i := range s.Fields {
			f := &s.Fields[i]
			f.Old, f.New = secretRef.ReplaceAllString(f.Old, "***"), secretRef.ReplaceAllString(f.New, "***")
		}
	}
}
