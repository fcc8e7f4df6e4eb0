package sealedvalues

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// SealBundle stores the secret values of a bundle and returns a copy that refers to them by keyed
// hash. It skips stacks that another source owns, because admission rejects them.
func (store *Store) SealBundle(
	ctx context.Context, leader control.State, source string, b *manifest.Bundle,
) (*manifest.Bundle, error) {
	return withRefs(b, func(st *manifest.Stack, sec manifest.Secret) (string, error) {
		if e, ok := store.View().Stacks.Get(st.Name); ok && e.Value.Source != source && !e.Value.Removing {
			return "", nil
		}
		scope, _ := team.SecretScopes.Get(store.View(), sec.Name)
		if !sec.External && !scope.Value.Contains(team.Scope{Source: source, Stack: st.Name}) {
			return "", nil // admission blocks the stack, which must not overwrite the value
		}
		if rest, ok := strings.CutPrefix(sec.Name, manifest.SealedPrefix); ok && !strings.HasPrefix(rest, st.Name+"/") {
			return "", fmt.Errorf("the secret does not belong to stack %s", st.Name)
		}
		if sec.Name == manifest.RememberedName(st.Name) && awaitsApproval(store.View(), source, st.Name, b) {
			return store.ValueRef(ctx, st.Name, sec.Name, st.SecretValues[sec.Name])
		}
		return store.sealStackSecret(ctx, leader, source, st, sec)
	})
}

// PreviewBundle is like [Store.SealBundle] but stores nothing. A secret that has no value in the
// bundle keeps its stored reference.
func (store *Store) PreviewBundle(ctx context.Context, v *state.View, b *manifest.Bundle) (*manifest.Bundle, error) {
	return withRefs(b, func(st *manifest.Stack, sec manifest.Secret) (string, error) {
		value, supplied := st.SecretValues[sec.Name]
		if sec.External || !supplied {
			have, _ := v.Secrets.Get(sec.Name)
			return have.Value.Ref, nil
		}
		return store.refOfRendered(ctx, v, st.Name, sec.Name, value, state.LeasedPathsIn(b.Source, st.Name, value))
	})
}

// withRefs returns a copy of the bundle with the reference set on each secret and each use of it.
func withRefs(
	b *manifest.Bundle, refOf func(*manifest.Stack, manifest.Secret) (string, error),
) (*manifest.Bundle, error) {
	out := *b
	out.Stacks = slices.Clone(b.Stacks)
	for i := range out.Stacks {
		st := &out.Stacks[i]
		if len(st.Secrets) == 0 {
			continue
		}
		refs := map[string]string{}
		st.Secrets = slices.Clone(st.Secrets)
		for k := range st.Secrets {
			sec := &st.Secrets[k]
			ref, err := refOf(st, *sec)
			if err != nil {
				return nil, fmt.Errorf("seal secret %s: %w", sec.Name, err)
			}
			sec.Ref, refs[sec.Name] = ref, ref
		}
		st.Services = slices.Clone(st.Services)
		for s := range st.Services {
			svc := &st.Services[s]
			svc.Containers = slices.Clone(svc.Containers)
			for c := range svc.Containers {
				uses := slices.Clone(svc.Containers[c].Secrets)
				for u := range uses {
					uses[u].Ref = refs[uses[u].Secret]
				}
				svc.Containers[c].Secrets = uses
			}
		}
	}
	return &out, nil
}

// sealStackSecret returns a secret's reference, first storing the value if the revision changed it.
func (store *Store) sealStackSecret(
	ctx context.Context, leader control.State, source string, st *manifest.Stack, sec manifest.Secret,
) (string, error) {
	have, known := store.View().Secrets.Get(sec.Name)
	value, supplied := st.SecretValues[sec.Name]
	if sec.External || !supplied {
		if known && have.Value.Stack == st.Name { // no longer in Git, so users may set it
			return have.Value.Ref, store.setOwner(ctx, leader, sec.Name, have, "")
		}
		return have.Value.Ref, nil
	}
	leased := state.LeasedPathsIn(source, st.Name, value)
	ref, err := store.refOfRendered(ctx, store.View(), st.Name, sec.Name, value, leased)
	if err != nil {
		return "", err
	}
	hasMarkers := len(leased)+len(have.Value.Leased) > 0 // the reference may then be that of another spelling
	if known && have.Value.Ref == ref && (!hasMarkers || store.holds(have.Value, value, leased)) {
		if sec.Name == manifest.RememberedName(st.Name) {
			return ref, store.updateMemory(ctx, st.Name, have, value)
		}
		return ref, store.setOwner(ctx, leader, sec.Name, have, st.Name)
	}
	return ref, store.Put(ctx, Write{Name: sec.Name, Stack: st.Name, Value: value, Ref: ref, Leased: leased, Actor: "leader"})
}

// setOwner records which stack supplies a secret. Users may set a secret that has no owner.
func (store *Store) setOwner(
	ctx context.Context, leader control.State, name string, e state.Entry[state.Secret], stack string,
) error {
	if e.Value.Stack == stack {
		return nil
	}
	e.Value.Stack, e.Value.SetAt = stack, preservedSetTime(store.View(), e)
	_, err := leader.Propose(ctx, state.Command{
		Actor: "leader",
		Items: []state.Item{{state.Put(name, e.Version, e.Value)}},
	})
	return err
}
