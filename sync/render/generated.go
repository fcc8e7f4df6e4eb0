package render

import (
	"cmp"
	"context"
	"maps"
	"path"
	"reflect"
	"slices"

	"github.com/gitopsd/gitopsd/sync/internal/envfile"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file gives a stack the values that charts have generated elsewhere in its source.

// maxSharingRounds bounds the length of a chain of stacks in which each uses a Secret of the previous one.
const maxSharingRounds = 4

// readStored returns what the cluster has for the source, which for a client is nothing.
func (l *Loader) readStored() (*manifest.GeneratedStore, error) {
	if l.opts.Values.Generated == nil {
		return &manifest.GeneratedStore{}, nil
	}
	stored, err := l.opts.Values.Generated()
	if err != nil {
		return &manifest.GeneratedStore{}, err
	}
	return manifest.DecodeGenerated(stored), nil
}

// FromGenerated returns what derive makes of the source's generated values and the names of the revision's stacks.
// The cache keeps derive, and reuses the rendering only while it returns the same.
func FromGenerated[T any](in *Input, derive func(stored *manifest.GeneratedStore, stacks []string) T) (T, error) {
	stored, err := in.loader.generated()
	if err != nil {
		in.SkipCache()
	}
	result := derive(stored, in.loader.stackNames)
	in.rendering.addCondition(func(l *Loader) bool {
		stored, err := l.generated()
		return err == nil && reflect.DeepEqual(result, derive(stored, l.stackNames))
	})
	return result, err
}

// findShared returns the data of the Secrets with a name that the other stacks generate, by stack. A stack that has
// not been rendered, or has failed, has those of its last rendering.
func (l *Loader) findShared(user, name string) map[string]map[string][]byte {
	stored, _ := l.generated() // the stacks that generate values report an error
	out := map[string]map[string][]byte{}
	for _, stack := range l.stackNames {
		if m := cmp.Or(l.memories[stack], stored.Memories[stack]); m != nil && stack != user {
			for _, r := range m.Releases {
				if data := r.Secrets[name].Data; data != nil && !r.IsRemoved {
					out[stack] = data
				}
			}
		}
	}
	return out
}

// GeneratedSecret returns the sealed values of a Secret, NAMESPACE/NAME, that a chart of another stack generates, or nil.
func (in *Input) GeneratedSecret(name string, by manifest.Pos) map[string]string {
	user := in.rendering.Found.Name
	found := in.loader.findShared(user, name)
	isSame := func(l *Loader) bool { return reflect.DeepEqual(found, l.findShared(user, name)) }
	in.rendering.sharing = append(in.rendering.sharing, isSame)
	in.rendering.addCondition(isSame)
	stacks := slices.Sorted(maps.Keys(found))
	if len(stacks) == 0 {
		return nil
	}
	if len(stacks) > 1 {
		in.Report.Errorf(manifest.RuleGeneratedShared, by, "the stacks %s and %s both generate the Secret %s; give one another namespace",
			stacks[0], stacks[1], name)
	}
	out := map[string]string{}
	for key, value := range found[stacks[0]] {
		out[key] = string(value)
		if in.loader.opts.Values.Generated == nil && len(value) > 0 {
			out[key] = manifest.Placeholder("generated:"+name, key) // a client has generated another value
		}
	}
	return out
}

// generatedVariables returns the variables that the stack's entry takes from generated Secrets.
func (in *Input) generatedVariables(stack string) (out []manifest.VariableSet) {
	if stack == "" {
		return nil
	}
	for i, e := range in.Settings.Entry.GeneratedSecrets {
		pos := in.Settings.ItemPos("generatedSecrets", i)
		values := in.GeneratedSecret(e.Secret, pos)
		set := manifest.VariableSet{VariableScope: manifest.VariableScope{Stack: stack}}
		if file := path.Clean(e.EnvFile); file != "." && file != envfile.DefaultName {
			set.File = file
		}
		if values == nil {
			in.Report.Errorf(manifest.RuleGeneratedShared, pos, "no other stack of this source generates the Secret %.130q; "+
				"write it as NAMESPACE/NAME, as `gitopsctl secret generated ls` does", e.Secret)
		}
		keys := maps.Clone(e.Vars)
		if len(keys) == 0 {
			keys = map[string]string{}
			for key := range values {
				keys[key] = key
			}
		}
		for _, name := range slices.Sorted(maps.Keys(keys)) {
			value, ok := values[keys[name]]
			if !ok && values != nil {
				in.Report.Errorf(manifest.RuleGeneratedShared, pos, "the Secret %s has no key %.80q; correct vars.%s", e.Secret, keys[name], name)
			}
			if !isSetting(name) {
				set.Variables = append(set.Variables, manifest.Variable{Name: name, Value: value, Plain: ok && value == ""})
			}
		}
		out = append(out, set)
	}
	return out
}

// renderUsers renders those stacks again that use a Secret which this load has generated or changed.
func (l *Loader) renderUsers(ctx context.Context, plans []Plan, rendered []*Rendering) (err error) {
	if !slices.ContainsFunc(rendered, func(r *Rendering) bool { return len(r.sharing) > 0 }) {
		return nil
	}
	for range maxSharingRounds {
		l.memories = map[string]*manifest.GeneratedMemory{}
		for _, r := range rendered {
			if r.Stack != nil { // it has encoded the memory itself
				l.memories[r.Found.Name], _ = manifest.ParseMemory(r.Stack.SecretValues[manifest.RememberedName(r.Found.Name)])
			}
		}
		isSettled := true
		for i, r := range rendered {
			if slices.ContainsFunc(r.sharing, func(isSame func(*Loader) bool) bool { return !isSame(l) }) {
				if rendered[i], err = l.renderCached(ctx, &plans[i]); err != nil {
					return err
				}
				isSettled = false
			}
		}
		if isSettled {
			break
		}
	}
	return nil
}
