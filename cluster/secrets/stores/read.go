package stores

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Supply implements [sealedvalues.StoreReader]. It contacts no store for a reference that has values.
func (s *service) Supply(
	ctx context.Context, leader control.State, source string, reads []manifest.StoreRead, keep bool,
) (unread []manifest.Problem, err error) {
	if api.IsPreviewSource(source) {
		return nil, nil
	}
	_ = s.upgradeLeases(ctx, leader) // the controller reports a failure, which must not hold the revision
	wanted, tried := map[string]bool{}, map[string]bool{}
	for _, read := range reads {
		key := sealedvalues.StoreValuesName(source, read)
		wanted[key] = true
		e, _ := references.Get(leader.View(), key)
		next := reference{StoreRead: read, Source: source}
		if e.Value.Unlisted {
			if err := s.setListed(ctx, leader, key, read.Store, true); err != nil {
				return nil, err
			}
			e, _ = references.Get(leader.View(), key)
		}
		isBackingOff := e.Value.Error != "" && sealedvalues.IsPoll(ctx)
		if !tried[key] && (e.Value.Changed.IsZero() && !isBackingOff || refusal(leader.View(), next) != "") {
			if err := s.readFirst(ctx, leader, key, next); err != nil {
				return nil, err
			}
			e, _ = references.Get(leader.View(), key)
		}
		tried[key] = true
		if e.Value.Changed.IsZero() {
			unread = append(unread, manifest.Problem{
				Line: read.Pos.Line, Message: fmt.Sprintf("cannot read %s: %s", read.Origin(), e.Value.Error),
			})
		}
	}
	for key, e := range references.All(leader.View()) {
		if e.Value.Source == source && !wanted[key] && !keep && !e.Value.Unlisted {
			if err := s.setListed(ctx, leader, key, e.Value.Store, false); err != nil {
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

// setListed records whether the newest revision has a reference. One that no release needs either is deleted.
func (s *service) setListed(ctx context.Context, leader control.State, key, store string, isListed bool) error {
	defer s.lock(store)()
	v := leader.View()
	e, exists := references.Get(v, key)
	if !exists {
		return nil
	}
	e.Value.Unlisted = !isListed
	if changes := retireUnlisted(v, key, e); len(changes) > 0 {
		return commit(ctx, leader, changes...)
	}
	return commit(ctx, leader, references.Put(key, e.Version, e.Value))
}

// retireUnlisted returns the changes that delete the values of a dormant reference, and the reference itself unless a
// rollback could need it.
func retireUnlisted(v *state.View, key string, e state.Entry[reference]) state.Item {
	r := e.Value
	switch {
	case !r.isDormant(v):
		return nil
	case !usesPath(v, storedSpecs(v, r.Stack), r.leasedPath()):
		return append(deleteValues(v, key), references.Delete(key, e.Version))
	case r.Changed.IsZero() && r.Error == "":
		return nil
	}
	r.Changed, r.Lease, r.Error = time.Time{}, "", ""
	return append(deleteValues(v, key), references.Put(key, e.Version, r))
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
	if listing, ok := state.VariableListings.Get(v, key); ok {
		changes = append(changes, state.VariableListings.Delete(key, listing.Version))
	}
	return changes
}

// checkKeys returns an error if new values lack a key of the stored ones, which would unset a variable in the tasks.
func checkKeys(v *state.View, key, store string, next manifest.VariableSet, drop []string) error {
	kept := map[string]bool{}
	for _, variable := range next.Variables {
		kept[variable.Name] = true
	}
	listing, _ := state.VariableListings.Get(v, key)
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

// Refusal implements [sealedvalues.StoreReader].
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
	hasOld := s.Secrets.OpenJSON(key, &old) == nil
	untyped := withoutTypes(set.Variables)
	if hasOld && got.LeaseID+r.Lease == "" &&
		(slices.Equal(old.Variables, set.Variables) || !r.Typed && slices.Equal(old.Variables, untyped)) {
		return nil, nil
	}
	// Types are part of a template's spec, so values from before log format 7 get them only with a change of their own.
	isTyped := r.Typed || !r.Leased && r.Lease == ""
	if !isTyped {
		set.Variables = untyped
	}
	set.Leased = got.LeaseID != "" && !r.needsUpgrade()
	sealed, err := s.Secrets.SealJSON(key, set)
	if err != nil {
		return nil, err
	}
	listing := set
	listing.Variables, listing.Leased = slices.Clone(set.Variables), false
	for i := range listing.Variables {
		listing.Variables[i].Value = ""
	}
	changes, leaseKey := state.Item{state.Set(key, sealed), state.VariableListings.Set(key, listing)}, ""
	if got.LeaseID != "" {
		leaseKey = manifest.Hash([]string{r.Store, got.LeaseID})[:32]
		if sealed, err = s.Secrets.SealLease(leasePrefix+leaseKey, r.leasedPath(), set); err != nil {
			return nil, err
		}
		l := lease{
			StoreRead: r.StoreRead, Reference: key, ID: got.LeaseID, Generation: d.Value.Generation,
			TTL: manifest.Duration(got.ttl()), Expires: now.Add(got.ttl()), Final: !got.Renewable,
		}
		if set.Leased {
			l.LeasedPath = r.leasedPath()
			changes = append(changes, l.publish(leaseKey))
		}
		changes = append(changes, state.Set(sealed.Name, sealed), leases.Set(leaseKey, l))
	}
	r.Changed, r.Lease, r.Leased, r.Typed = now, leaseKey, set.Leased, isTyped
	return changes, nil
}

func withoutTypes(variables []manifest.Variable) []manifest.Variable {
	variables = slices.Clone(variables)
	for i := range variables {
		variables[i].JSON = false
	}
	return variables
}
