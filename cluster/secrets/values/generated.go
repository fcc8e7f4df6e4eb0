package values

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file lets an administrator list, show, set and reset the values that charts generate.

// generatedKey is a listed key with its value.
type generatedKey struct {
	api.GeneratedValue
	value []byte
	edits []sealedvalues.QueuedEdit // that set it, and that no rendering has applied
	isNew bool                      // only those edits know it
}

// keysOf returns the keys of a memory. Those of removed releases are omitted if another release has the same.
func keysOf(stack string, m *manifest.GeneratedMemory, isRemoved bool) (out []generatedKey) {
	names := state.Keys(m.Releases)
	rank := func(name string) int {
		if r := m.Releases[name]; r.IsRemoved {
			return r.Generation
		}
		return 1 << 30
	}
	slices.SortStableFunc(names, func(a, b string) int { return rank(b) - rank(a) })
	for _, name := range names {
		r := m.Releases[name]
		for _, secret := range state.Keys(r.Secrets) {
			for _, key := range r.Secrets[secret].Generated {
				k := generatedKey{value: r.Secrets[secret].Data[key]}
				k.GeneratedValue = api.GeneratedValue{Stack: stack, Release: name, Secret: secret, Key: key, State: api.GeneratedInUse}
				if cert := firstToExpire(k.value); cert != nil {
					k.Expires = cert.NotAfter.UTC()
				}
				if r.IsRemoved || isRemoved {
					k.State = api.GeneratedKept
				} else if slices.Contains(r.Secrets[secret].Set, key) {
					k.State = api.GeneratedSet
				}
				if len(findKeys(out, secret, key)) == 0 {
					out = append(out, k)
				}
			}
		}
	}
	for _, name := range state.Keys(m.Unused) {
		k := generatedKey{value: m.Unused[name], GeneratedValue: api.GeneratedValue{Stack: stack, State: api.GeneratedUnused}}
		k.Secret, k.Key = manifest.SplitGeneratedName(name)
		out = append(out, k)
	}
	return out
}

// findKeys returns the positions of the keys that a user may mean. An exact name wins.
func findKeys(keys []generatedKey, secret, key string) (found []int) {
	for i, k := range keys {
		if k.Key == key && k.Secret == secret {
			return []int{i}
		} else if k.Key == key && manifest.IsSecretNamed(k.Secret, secret) {
			found = append(found, i)
		}
	}
	return found
}

// generatedKeys returns the keys that a stack has in a source, with the edits that wait.
func (s store) generatedKeys(v *state.View, source, stack string) ([]generatedKey, error) {
	if self, _ := v.Nodes.Get(s.ID); self.Value.Role == state.RoleWorker {
		return nil, api.Conflictf("a worker cannot read generated values; run the command on a server")
	}
	m, err := s.Secrets.Memory(v, stack)
	if err != nil {
		return nil, err
	}
	if owner := sealedvalues.MemoryOwner(v, stack); owner != source && owner != "" {
		m = &manifest.GeneratedMemory{}
	}
	_, isFormer := state.FormerOwners.Get(v, stack)
	keys := keysOf(stack, m, isFormer)
	for _, e := range sealedvalues.QueuedEdits(v) {
		var edit manifest.GeneratedEdit
		if e.Source != source || e.Stack != stack || slices.Contains(m.Edits, e.ID) {
			continue
		} else if err := s.Secrets.Decode(e.Value, &edit); err != nil {
			return nil, err
		}
		for _, name := range slices.DeleteFunc(append(edit.Reset, edit.Set), func(name string) bool { return name == "" }) {
			secret, key := manifest.SplitGeneratedName(name)
			found := findKeys(keys, secret, key)
			if len(found) == 0 {
				found = []int{len(keys)}
				keys = append(keys, generatedKey{GeneratedValue: api.GeneratedValue{Stack: stack, Secret: secret, Key: key}, isNew: true})
			}
			k := &keys[found[0]]
			k.State = api.GeneratedPending
			if edit.Set != "" {
				k.value, k.edits = edit.Value, append(k.edits, e)
			}
		}
	}
	return keys, nil
}

func (s store) listGenerated(_ context.Context, _ api.Reader, q api.StackQuery) ([]api.GeneratedValue, error) {
	v, all := s.View(), []api.GeneratedValue{}
	var scopes [][2]string
	for _, stack := range sealedvalues.RememberedStacks(v) {
		if owner := sealedvalues.MemoryOwner(v, stack); owner != "" {
			scopes = append(scopes, [2]string{stack, owner})
		}
	}
	for _, e := range sealedvalues.QueuedEdits(v) {
		scopes = append(scopes, [2]string{e.Stack, e.Source})
	}
	slices.SortFunc(scopes, func(a, b [2]string) int { return slices.Compare(a[:], b[:]) })
	for _, scope := range slices.Compact(scopes) {
		if q.Stack != "" && q.Stack != scope[0] {
			continue
		}
		keys, err := s.generatedKeys(v, scope[1], scope[0])
		if err != nil {
			return nil, err
		}
		for _, k := range keys {
			all = append(all, k.GeneratedValue)
		}
	}
	if q.Stack != "" && len(all) == 0 && v.Stacks.Ref(q.Stack) == nil {
		return nil, api.NotFoundf("stack", q.Stack, v.Stacks.Keys())
	}
	return all, nil
}

// selection is the keys of a stack while a request is handled.
type selection struct {
	api.GeneratedKeys
	keys []generatedKey
}

func (s store) selectKeys(in api.GeneratedKeys) (sel selection, err error) {
	v := s.View()
	owner := sealedvalues.MemoryOwner(v, in.Stack)
	if api.IsPreviewSource(owner) {
		return sel, api.Invalidf("stack %s is a preview, whose generated values cannot be read or changed", in.Stack)
	}
	if in.Source = cmp.Or(in.Source, owner, defaultSource(v, in.Stack)); in.Source == "" {
		return sel, api.Invalidf("cannot tell which source stack %s belongs to; add --source NAME", in.Stack)
	}
	keys, err := s.generatedKeys(v, in.Source, in.Stack)
	return selection{in, keys}, err
}

// find returns one key, or an error that lists the known ones.
func (sel selection) find(key string) (generatedKey, error) {
	switch found := findKeys(sel.keys, sel.Secret, key); len(found) {
	case 0:
		var known []string
		for _, k := range sel.keys {
			known = append(known, k.Secret+" "+k.Key)
		}
		return generatedKey{}, api.NotFoundf("generated value", sel.Secret+" "+key, known)
	case 1:
		return sel.keys[found[0]], nil
	default:
		return generatedKey{}, api.Invalidf("stack %s has the Secrets %s and %s; write the name with its namespace",
			sel.Stack, sel.keys[found[0]].Secret, sel.keys[found[1]].Secret)
	}
}

func describeKeys(stack, secret string, keys ...string) string {
	return fmt.Sprintf("%s of Secret %s in stack %s", strings.Join(keys, ", "), secret, stack)
}

func (s store) showGenerated(ctx context.Context, r feature.Request, in api.GeneratedKeys) (api.Result, error) {
	sel, err := s.selectKeys(in)
	if err != nil {
		return api.Result{}, err
	}
	k, err := sel.find(in.Keys[0])
	if err != nil {
		return api.Result{}, err
	}
	if k.value == nil {
		return api.Result{}, api.Conflictf("stack %s has too many generated values to show one; split it", in.Stack)
	}
	res, err := r.Commit(ctx, "showed "+describeKeys(in.Stack, k.Secret, k.Key))
	if err == nil && res.Again { // that records no event
		return api.Result{}, api.Conflictf("this request has been answered before; run the command again")
	} else if err == nil {
		res.Secret = api.Word(base64.StdEncoding.EncodeToString(k.value))
	}
	return res, err
}

func (s store) setGenerated(ctx context.Context, r feature.Request, in api.GeneratedKeys) (api.Result, error) {
	sel, err := s.selectKeys(in)
	if err != nil {
		return api.Result{}, err
	}
	k, err := sel.find(in.Keys[0])
	if api.KindOf(err) == api.NotFound {
		k.Secret, k.Key = in.Secret, in.Keys[0]
	} else if err != nil {
		return api.Result{}, err
	}
	effect := "the tasks that use it are replaced, but a password that is stored in the data does not change"
	if k.Release == "" || k.State == api.GeneratedKept {
		effect = "no deployed chart generates it, so it applies once one does"
	}
	change, err := s.Secrets.QueueEdit(sel.Source, in.Stack, manifest.GeneratedEdit{Set: manifest.GeneratedName(k.Secret, k.Key), Value: in.Value})
	if err != nil {
		return api.Result{}, err
	}
	return r.Commit(ctx, "set "+describeKeys(in.Stack, k.Secret, k.Key)+"; "+effect, append(dropEdits(k), change)...)
}

func dropEdits(k generatedKey) (changes []state.Change) {
	for _, e := range k.edits {
		changes = append(changes, state.Delete[state.Secret](e.Value.Name, e.Version))
	}
	return changes
}

func (s store) resetGenerated(ctx context.Context, r feature.Request, in api.GeneratedKeys) (api.Result, error) {
	sel, err := s.selectKeys(in)
	if err != nil {
		return api.Result{}, err
	}
	var edit manifest.GeneratedEdit
	var changes []state.Change
	for _, key := range slices.Compact(slices.Sorted(slices.Values(in.Keys))) {
		k, err := sel.find(key)
		if err != nil {
			return api.Result{}, err
		}
		if k.State == api.GeneratedKept {
			return api.Result{}, api.Conflictf("release %s is no longer in Git; reset its values after it has returned", k.Release)
		}
		changes, in.Secret = append(changes, dropEdits(k)...), k.Secret
		if !k.isNew {
			edit.Reset = append(edit.Reset, manifest.GeneratedName(k.Secret, k.Key))
		}
	}
	if len(edit.Reset) > 0 {
		change, err := s.Secrets.QueueEdit(sel.Source, in.Stack, edit)
		if err != nil {
			return api.Result{}, err
		}
		changes = append(changes, change)
	}
	return r.Commit(ctx, "reset "+describeKeys(in.Stack, in.Secret, in.Keys...), changes...)
}

// runEditCollector deletes the edits that are part of a stack's memory. The memory of a stack that was never deployed
// may be garbage-collected, so its edits stay.
func (s store) runEditCollector(ctx context.Context, l control.Leader) error {
	return periodic.Follow(ctx, l, func(v *state.View, seen uint64) error {
		if control.TablesChanged(v, seen, "secrets", "stacks") && len(sealedvalues.QueuedEdits(v)) > 0 {
			return l.Do(ctx, func() error { return s.collectEdits(ctx, l) })
		}
		return nil
	})
}

func (s store) collectEdits(ctx context.Context, l control.Leader) error {
	v := l.View()
	var plan plan.Plan
	for _, e := range sealedvalues.QueuedEdits(v) {
		if stack, _ := v.Stacks.Get(e.Stack); stack.Value.Applied == nil || stack.Value.Source != e.Source {
			continue
		}
		if m, err := s.Secrets.Memory(v, e.Stack); err == nil && slices.Contains(m.Edits, e.ID) { // rendering reports an error
			plan.Items = append(plan.Items, state.Item{state.Delete[state.Secret](e.Value.Name, e.Version)})
		}
	}
	return l.ProposePlan(ctx, &plan, v)
}
