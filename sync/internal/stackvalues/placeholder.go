package stackvalues

import (
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/diag"
	"github.com/gitopsd/gitopsd/sync/internal/sops"
	"github.com/gitopsd/gitopsd/sync/internal/variables"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// RuleSealed is the rule of problems with the use of a sealed variable.
const RuleSealed = "variable-sealed"

// Placeholders records the placeholders of one rendering.
type Placeholders struct {
	names  map[string]string     // variable name by placeholder
	values manifest.SealedValues // lacks the values that a client cannot know

	leased    manifest.LeasedValues // for the markers in values
	disclosed bool                  // see Disclose
	// Disguise, unless it is empty, is the ending of the texts that Disclose returns in place of leased values.
	Disguise string
}

// Lease registers the keys of a leased path, and returns them with markers as their values.
func (v *Placeholders) Lease(set manifest.VariableSet) []manifest.Variable {
	if v.leased == nil {
		v.leased = manifest.LeasedValues{}
	}
	v.leased.Add(set)
	keys := slices.Clone(set.Variables)
	for i, key := range keys {
		if key.Value != "" {
			keys[i].Value = manifest.LeaseMarker(set.From, key.Name)
		}
	}
	return keys
}

// add registers a variable and returns its placeholder. An empty value is unknown.
func (v *Placeholders) add(origin, name, value string) string {
	if v.names == nil {
		v.names, v.values = map[string]string{}, manifest.SealedValues{}
	}
	placeholder := manifest.Placeholder(origin, name)
	v.names[placeholder] = name
	if value != "" {
		v.values[placeholder] = value
	}
	return placeholder
}

// Find returns the registered placeholders in a text.
func (v *Placeholders) Find(text string) []string {
	return slices.DeleteFunc(manifest.Placeholders(text), func(p string) bool { return v.names[p] == "" })
}

// measure returns the total size of the values of placeholders, and whether all are known.
func (v *Placeholders) measure(placeholders []string) (size int, known bool) {
	known = true
	for _, p := range placeholders {
		size, known = size+len(v.values[p]), known && v.values[p] != ""
	}
	return size, known
}

// RefuseSealed reports a sealed value in a field that is stored in clear text.
func (r *Resolver) RefuseSealed(placeholder, field string, pos manifest.Pos) {
	name := r.Sealed.names[placeholder]
	if r.Needs != nil { // a survey lists it as a plain value to store
		r.Needs.Missing[name] = variables.Reference{Pos: pos}
		r.Needs.MarkPlain(name, "labels")
	}
	r.Errorf(RuleSealed, pos, "variable %s is stored encrypted, but %s is stored in clear text; if the value is not secret, "+
		"run `gitopsctl var set --stack %s --plain %s=VALUE`", name, field, r.Stack, name)
}

func (r *Resolver) refuseSize(pos manifest.Pos) {
	r.Errorf("limit", pos, "the sealed values exceed the limit of %s for one file or container; split them",
		manifest.Bytes(manifest.MaxSecret))
}

// reveal substitutes the placeholders of a text. It returns nil if a value is unknown or too large.
func (r *Resolver) reveal(text string, pos manifest.Pos) []byte {
	size, known := r.Sealed.measure(r.Sealed.Find(text))
	if size > manifest.MaxSecret {
		r.refuseSize(pos)
		return nil
	}
	if !known || !r.Charge(diag.Weight{Bytes: size}, pos) {
		return nil
	}
	return []byte(r.Sealed.values.Reveal(text))
}

// Name returns the name of the variable that a placeholder stands for.
func (v *Placeholders) Name(placeholder string) string { return v.names[placeholder] }

// Seal returns a placeholder for a text, which may itself contain placeholders. origin and name identify its use.
func (r *Resolver) Seal(origin, name, text string, pos manifest.Pos) string {
	if text == "" {
		return ""
	}
	if sops.HasCiphertext([]byte(text)) && (r.SkipDecryption || r.OmitEncrypted) {
		return r.Sealed.add(origin, name, "")
	}
	return r.Sealed.add(origin, name, string(r.reveal(text, pos)))
}

// Value returns the value of a placeholder, or "" if it is unknown.
func (v *Placeholders) Value(placeholder string) string {
	return v.fill(placeholder, v.leased)
}

func (v *Placeholders) fill(placeholder string, leased manifest.LeasedValues) string {
	if len(leased) == 0 {
		return v.values[placeholder]
	}
	filled, _ := leased.Fill([]byte(v.values[placeholder]))
	return string(filled)
}

// Disclose is like Value, for a reader whose result may contain the value in any encoding.
func (v *Placeholders) Disclose(placeholder string) string {
	value := v.fill(placeholder, v.disguised())
	v.disclosed = v.disclosed || value != v.values[placeholder]
	return value
}

func (v *Placeholders) disguised() manifest.LeasedValues {
	if v.Disguise == "" {
		return v.leased
	}
	out := manifest.LeasedValues{}
	for marker := range v.leased {
		out[marker] = "leased" + manifest.Hash(marker)[:16] + v.Disguise
	}
	return out
}

// Disclosed returns the leased values if a reader was given any of them.
func (v *Placeholders) Disclosed() manifest.LeasedValues {
	if !v.disclosed {
		return nil
	}
	return v.leased
}
