package stores

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/secrets"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Supply implements [secrets.StoreReader]. It contacts no store for a reference that has values.
func (s *service) Supply(
	ctx context.Context, leader control.State, source string, reads []manifest.StoreRead, keep bool,
) (unread []manifest.Problem, err error) {
	if api.IsPreviewSource(source) || leader.View().Readable(s.ID) < state.StoresFormat {
		return nil, nil
	}
	wanted, tried := map[string]bool{}, map[string]bool{}
	for _, read := range reads {
		key := secrets.StoreValuesName(source, read)
		wanted[key] = true
		e, _ := references.Get(leader.View(), key)
		next := reference{StoreRead: read, Source: source}
		if !tried[key] && (e.Value.Changed.IsZero() || refusal(leader.View(), next) != "") {
			if err := s.readFirst(ctx, leader, key, next); err != nil {
				return nil, err
			}
			e, _ = references.Get(leader.View(), key)
		}
		if tried[key] = true; e.Value.Changed.IsZero() {
			unread = append(unread, manifest.Problem{
				Line: read.Pos.Line, Message: fmt.Sprintf("cannot read %s: %s", read.Origin(), e.Value.Error),
			})
		}
	}
	for key, e := range references.All(leader.View()) {
		if e.Value.Source == source && !wanted[key] && !keep {
			if err := s.forget(ctx, leader, key, e.Value.Store); err != nil {
				return nil, err
			}
		}
	}
	return unread, nil
}

func (s *service) readFirst(ctx context.Context, leader control.State, key string, r reference) error {
	defer s.lock(r.Store)()
	e, exists := references.Get(leader.View(), key)
	if !exists {
		e.Value = r
	} else if !e.Value.Changed.IsZero() && refusal(leader.View(), r) == "" {
		return nil // the controller was faster
	}
	return s.read(ctx, leader, key, e)
}

// forget deletes a reference with its values. Tasks keep their own copies, and a lease is retired.
func (s *service) forget(ctx context.Context, leader control.State, key, store string) error {
	defer s.lock(store)()
	e, exists := references.Get(leader.View(), key)
	if !exists {
		return nil
	}
	return commit(ctx, leader, append(deleteValues(leader.View(), key), references.Delete(key, e.Version))...)
}

func deleteValues(v *state.View, key string) state.Item {
	changes := deleteSecret(v, key)
	if listing, ok := listings.Get(v, key); ok {
		changes = append(changes, listings.Delete(key, listing.Version))
	}
	return changes
}

// checkKeys returns an error if new values lack a key of the stored ones, which would unset a variable in the tasks.
func checkKeys(v *state.View, key, store string, next manifest.VariableSet, drop []string) error {
	kept := map[string]bool{}
	for _, variable := range next.Variables {
		kept[variable.Name] = true
	}
	listing, _ := listings.Get(v, key)
	var gone []string
	for _, variable := range listing.Value.Variables {
		if !kept[variable.Name] && !slices.Contains(drop, variable.Name) {
			gone = append(gone, fmt.Sprintf("%.80q", variable.Name))
		}
	}
	if len(gone) == 0 {
		return nil
	}
	return fmt.Errorf("the path no longer has %s; restore each key, or confirm with "+
		"`gitopsctl store refresh %s --drop-key KEY`", firstFew(gone, ", "), store)
}

// Refusal implements [secrets.StoreReader].
func (s *service) Refusal(source string, read manifest.StoreRead) string {
	return refusal(s.View(), reference{StoreRead: read, Source: source})
}

// refusal says why a reference may not be read, or is empty.
func refusal(v *state.View, r reference) string {
	d, exists := definitions.Get(v, r.Store)
	switch {
	case !exists:
		return fmt.Sprintf("there is no such store; an admin defines it with `gitopsctl store set %s`", r.Store)
	case !d.Value.allows(r.Source, r.Path):
		return fmt.Sprintf("source %s may not read this path; an admin adds `--allow %[1]s=%s` to `gitopsctl store set %s`",
			r.Source, r.Path, r.Store)
	}
	return ""
}

func (s *service) provider(d definition) (provider, error) {
	p := provider{StoreSettings: d.StoreSettings, command: s.command}
	err := s.Secrets.OpenJSON(credentialsPrefix+d.Name, &p.credentials)
	return p, err
}

// read reads a reference and commits what changed. A failure of the store is recorded, not returned, and leaves the
// values as they are. So does a key that is gone, unless drop names it. The caller holds the store's lock.
func (s *service) read(
	ctx context.Context, leader control.State, key string, e state.Entry[reference], drop ...string,
) error {
	v, next := leader.View(), e.Value
	var changes state.Item
	var err error
	if next.Error = refusal(v, next); next.Error != "" {
		next.Changed, next.Lease, changes = time.Time{}, "", deleteValues(v, key)
	} else if changes, err = s.fetch(ctx, v, key, &next, drop); ctx.Err() != nil {
		return ctx.Err()
	} else if err != nil {
		next.Error = err.Error()
	}
	if len(changes) == 0 && e.Version > 0 && next == e.Value {
		return nil
	}
	return commit(ctx, leader, append(changes, references.Put(key, e.Version, next))...)
}

// fetch returns the changes that store new values, and updates the reference.
func (s *service) fetch(
	ctx context.Context, v *state.View, key string, r *reference, drop []string,
) (state.Item, error) {
	d, _ := definitions.Get(v, r.Store)
	p, err := s.provider(d.Value)
	if err != nil {
		return nil, err
	}
	now := time.Now().UTC()
	got, err := p.read(ctx, r.Path)
	if err != nil {
		return nil, err
	}
	set := manifest.VariableSet{VariableScope: manifest.VariableScope{Source: r.Source, Stack: r.Stack}, From: r.Origin()}
	if set.Variables, err = got.variables(); err == nil && len(manifest.Canonical(set)) > maxValues {
		err = errTooLarge
	}
	if err != nil {
		return nil, err
	}
	if got.LeaseID == "" { // refusing a lease would leave one behind on each attempt
		if err := checkKeys(v, key, r.Store, set, drop); err != nil {
			return nil, err
		}
	}
	var old manifest.VariableSet
	if got.LeaseID+r.Lease == "" && s.Secrets.OpenJSON(key, &old) == nil && slices.Equal(old.Variables, set.Variables) {
		return nil, nil
	}
	sealed, err := s.Secrets.SealJSON(key, set)
	if err != nil {
		return nil, err
	}
	listing := set
	listing.Variables = nil
	for _, variable := range set.Variables {
		listing.Variables = append(listing.Variables, manifest.Variable{Name: variable.Name, Plain: variable.Plain})
	}
	changes, leaseKey := state.Item{state.Set(key, sealed), listings.Set(key, listing)}, ""
	if got.LeaseID != "" {
		leaseKey = manifest.Hash([]string{r.Store, got.LeaseID})[:32]
		if sealed, err = s.Secrets.SealJSON(leasePrefix+leaseKey, set); err != nil {
			return nil, err
		}
		l := lease{
			StoreRead: r.StoreRead, Reference: key, ID: got.LeaseID, Generation: d.Value.Generation,
			TTL: manifest.Duration(got.ttl()), Expires: now.Add(got.ttl()), Final: !got.Renewable,
		}
		changes = append(changes, state.Set(sealed.Name, sealed), leases.Set(leaseKey, l))
	}
	r.Changed, r.Lease = now, leaseKey
	return changes, nil
}
