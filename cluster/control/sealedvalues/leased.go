package sealedvalues

import (
	"bytes"
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/store/seal"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// usersPrefix starts a name that is no secret, but whose recipients are the users of a [state.LeasedPath].
const usersPrefix = ".stores/users/"

// SealLease seals the values of a new lease to the servers and to the workers whose tasks use its path.
func (store *Store) SealLease(name, path string, set manifest.VariableSet) (state.Secret, error) {
	data := manifest.Canonical(set)
	defer clear(data)
	sealed, err := seal.Seal(name, data, store.Recipients(usersPrefix+path))
	sealed.SetAt = store.setTime()
	return sealed, err
}

// leaseKeys returns the keys of the secrets that are needed to fill in and to mask the credentials in a secret.
func leaseKeys(v *state.View, s *state.Secret) (keys []string) {
	for _, path := range s.Leased {
		keys = append(keys, usersPrefix+path)
		for _, c := range v.CredentialsAt(path) {
			keys = append(keys, c.Value.Secret)
		}
	}
	return keys
}

// refOfRendered returns the reference for a value that a revision supplies. A secret from before log format 7 has a
// reference to the credentials that it once held. It keeps that while it gives tasks the same content, so that an
// upgrade replaces none.
func (store *Store) refOfRendered(
	ctx context.Context, v *state.View, stack, name string, value []byte, leased []string,
) (string, error) {
	ref, err := store.ValueRef(ctx, stack, name, value)
	current, _ := v.Secrets.Get(name)
	if err != nil || current.Value.Ref == ref || len(leased)+len(current.Value.Leased) == 0 {
		return ref, err
	}
	stored := []state.Secret{current.Value}
	for _, e := range v.Secrets.Below(state.FormerSecret(name, "")) {
		stored = append(stored, e.Value)
	}
	want, fillErr := v.FillLeased(value, leased, store.Open)
	defer clear(want)
	for _, s := range stored {
		if store.holds(s, value, leased) {
			return s.Ref, nil
		}
		have, err := v.OpenFilled(s, store.Open)
		isSame := fillErr == nil && err == nil && bytes.Equal(have, want)
		if clear(have); isSame {
			return s.Ref, nil
		}
	}
	return ref, nil
}

// holds reports whether a secret has exactly this value and these paths.
func (store *Store) holds(s state.Secret, value []byte, leased []string) bool {
	data, err := store.Open(s)
	defer clear(data)
	return err == nil && bytes.Equal(data, value) && slices.Equal(s.Leased, leased)
}

// Rewrite returns a secret with another value, but the same reference and recipients.
func (store *Store) Rewrite(v *state.View, e state.Entry[state.Secret], value []byte) (state.Secret, error) {
	to := map[string]string{}
	for id, node := range v.Nodes.All() {
		if e.Value.Keys[id] != nil {
			to[id] = node.Value.SealKey
		}
	}
	sealed, err := seal.Seal(e.Value.Name, value, to)
	next := e.Value
	next.Sealed, next.Keys, next.SetAt = sealed.Sealed, sealed.Keys, preservedSetTime(v, e)
	return next, err
}
