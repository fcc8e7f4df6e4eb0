package stores

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Before log format 7, the secrets of a release held the leased values themselves. This file puts markers in their
// place. Each secret keeps its reference, so no spec or release changes. Every step can be repeated after a failure.

func (r reference) needsUpgrade() bool { return r.Lease != "" && !r.Leased }

// upgradeLeases converts the stacks that have leases of an earlier log format. The caller holds no lock.
func (s *service) upgradeLeases(ctx context.Context, leader control.State) error {
	v := leader.View()
	if s.isUpgraded.Load() {
		return nil
	}
	for name := range definitions.All(v) { // sorted, and nobody else takes two
		defer s.lock(name)() //nolint:gocritic // all are held until the end
	}
	byStack := map[[2]string][]string{}
	for key, e := range references.All(leader.View()) {
		if r := e.Value; r.needsUpgrade() {
			byStack[[2]string{r.Source, r.Stack}] = append(byStack[[2]string{r.Source, r.Stack}], key)
		}
	}
	for owner, keys := range byStack {
		u := upgrade{service: s, leader: leader, source: owner[0], stack: owner[1]}
		if err := u.run(ctx, keys); err != nil {
			return err
		}
	}
	s.isUpgraded.Store(true)
	return nil
}

// upgrade converts one stack.
type upgrade struct {
	*service
	leader        control.State
	source, stack string
	current       manifest.LeasedValues
	retired       []manifest.LeasedValues
}

func (u *upgrade) run(ctx context.Context, keys []string) error {
	u.current = manifest.LeasedValues{}
	for _, key := range keys {
		if err := u.recordLeases(ctx, key); err != nil {
			return err
		}
	}
	v := u.leader.View()
	marked, outdated, err := u.markSecrets(v)
	if err == nil {
		err = u.recordTasks(ctx, marked, outdated)
	}
	for _, key := range slices.Sorted(maps.Keys(marked)) {
		if err == nil {
			err = u.rewriteSecret(ctx, key, marked[key])
		}
	}
	for _, key := range keys {
		if err == nil {
			err = u.finishReference(ctx, key)
		}
	}
	return err
}

// recordLeases publishes the leases of a reference to the nodes, the current one last, and opens their values.
func (u *upgrade) recordLeases(ctx context.Context, key string) error {
	r, _ := references.Get(u.leader.View(), key)
	var ids []string
	for id, e := range leases.All(u.leader.View()) {
		if e.Value.Reference == key && id != r.Value.Lease {
			ids = append(ids, id)
		}
	}
	for _, id := range append(ids, r.Value.Lease) {
		var set manifest.VariableSet
		if err := u.Secrets.OpenJSON(leasePrefix+id, &set); err != nil {
			return err
		}
		values := u.current
		if id != r.Value.Lease {
			values = manifest.LeasedValues{}
			u.retired = append(u.retired, values)
		}
		values.Add(set)
		e, _ := leases.Get(u.leader.View(), id)
		if e.Value.LeasedPath != "" {
			continue
		}
		e.Value.LeasedPath = r.Value.leasedPath()
		if err := commit(ctx, u.leader, leases.Put(id, e.Version, e.Value), e.Value.publish(id)); err != nil {
			return err
		}
	}
	return nil
}

// markSecrets returns the new values of the secrets that change, and which of them held a retired lease, by key.
func (u *upgrade) markSecrets(v *state.View) (marked map[string][]byte, outdated map[string]bool, err error) {
	marked, outdated = map[string][]byte{}, map[string]bool{}
	specs, live := storedSpecs(v, u.stack), secretsOf(v, liveSpecs(v, u.stack))
	isReadByCluster := clusterSecrets(v, u.stack, specs)
	all, values := secretsOf(v, specs), map[string][]byte{}
	for key, e := range all {
		if e.Value.Stack != u.stack || isReadByCluster(e.Value.Name) {
			continue
		}
		data, err := u.Secrets.Open(e.Value)
		if err != nil {
			return nil, nil, err
		}
		withCurrent := u.current.Conceal(data)
		values[key] = withCurrent
		for _, retired := range u.retired {
			values[key] = retired.Conceal(values[key])
		}
		outdated[key] = !bytes.Equal(values[key], withCurrent)
		if !bytes.Equal(values[key], data) {
			marked[key] = values[key]
		}
	}
	for key, value := range values {
		if _, isLive := live[key]; !isLive {
			if next := u.followLatest(value, values[all[key].Value.Name]); !bytes.Equal(next, value) {
				marked[key] = next
			}
		}
	}
	return marked, outdated, nil
}

// followLatest marks the values of a revoked lease, which are no longer known, in a secret of the history: each
// variable or file that is nothing but a leased value in the latest version of that secret.
func (u *upgrade) followLatest(old, latest []byte) []byte {
	if _, isMarker := u.current[string(latest)]; isMarker {
		return latest
	}
	values := manifest.DecodeSealedValues(old)
	if values == nil {
		return old
	}
	for placeholder, text := range manifest.DecodeSealedValues(latest) {
		if _, isMarker := u.current[text]; isMarker && values[placeholder] != "" {
			values[placeholder] = text
		}
	}
	return manifest.Canonical(values)
}

// clusterSecrets is [manifest.Stack.ClusterSecrets] for several versions of a stack.
func clusterSecrets(v *state.View, stack string, specs map[string]bool) func(string) bool {
	var all manifest.Stack
	if st, _ := v.Stacks.Get(stack); st.Value.Applied != nil {
		release, _ := v.Releases.Get(st.Value.Applied.Release)
		all.AccessRules = release.Value.Stack.AccessRules
	}
	for hash := range specs {
		spec, _ := v.Specs.Get(hash)
		all.Services = append(all.Services, spec.Value.Service)
	}
	return all.ClusterSecrets()
}

// recordTasks records which tasks have the current credentials. The others get them by a rotation.
func (u *upgrade) recordTasks(ctx context.Context, marked map[string][]byte, outdated map[string]bool) error {
	v := u.leader.View()
	for id, e := range v.Tasks.All() { // other stacks can use its named secrets
		keys := slices.Collect(maps.Keys(secretsOf(v, map[string]bool{e.Value.Spec: true})))
		isUser := slices.ContainsFunc(keys, func(key string) bool { return marked[key] != nil })
		if !isUser || slices.ContainsFunc(keys, func(key string) bool { return outdated[key] }) ||
			e.Value.Credentials > 0 && e.Value.Stack == u.stack {
			continue
		}
		e.Value.Credentials = v.Index
		if err := commit(ctx, u.leader, state.Put(id, e.Version, e.Value)); err != nil {
			return err
		}
	}
	return nil
}

func (u *upgrade) rewriteSecret(ctx context.Context, key string, value []byte) error {
	v := u.leader.View()
	e, exists := v.Secrets.Get(key)
	if !exists {
		return nil
	}
	next, err := u.Secrets.Rewrite(v, e, value)
	if err != nil {
		return err
	}
	next.Leased = state.LeasedPathsIn(u.source, u.stack, value)
	return commit(ctx, u.leader, state.Put(key, e.Version, next))
}

// finishReference has the stack rendered with markers from now on.
func (u *upgrade) finishReference(ctx context.Context, key string) error {
	var set manifest.VariableSet
	if err := u.Secrets.OpenJSON(key, &set); err != nil {
		return err
	}
	e, _ := references.Get(u.leader.View(), key)
	set.Leased, e.Value.Leased = true, true
	sealed, err := u.Secrets.SealJSON(key, set)
	if err != nil {
		return err
	}
	return commit(ctx, u.leader, state.Set(key, sealed), references.Put(key, e.Version, e.Value))
}
