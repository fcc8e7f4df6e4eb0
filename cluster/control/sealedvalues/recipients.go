package sealedvalues

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// recipientIndex records which nodes need which secrets in one view.
type recipientIndex struct {
	nodes map[string]state.Node
	uses  map[string]map[string]bool // secret name to IDs of the workers that use it
}

func indexRecipients(v *state.View) recipientIndex {
	r := recipientIndex{nodes: map[string]state.Node{}, uses: map[string]map[string]bool{}}
	for id, e := range v.Nodes.All() {
		r.nodes[id] = e.Value
	}
	if !hasWorkers(v) {
		return r
	}
	specs := map[string][]string{}
	for _, e := range v.Tasks.All() {
		t := e.Value
		if r.nodes[t.Node].Role != state.RoleWorker {
			continue
		}
		names, known := specs[t.Stack+"/"+t.Spec]
		if !known {
			names = usedByTask(v, &t)
			specs[t.Stack+"/"+t.Spec] = names
		}
		for _, name := range names {
			if r.uses[name] == nil {
				r.uses[name] = map[string]bool{}
			}
			r.uses[name][t.Node] = true
		}
	}
	return r
}

// usedByTask returns the keys of the secrets that a task uses, possibly with duplicates. It always
// includes the latest value, which is the only one that older versions look up.
func usedByTask(v *state.View, t *state.Task) (keys []string) {
	e, _ := v.Specs.Get(t.Spec)
	user := team.ScopeOfStack(v, t.Stack)
	for i := range e.Value.Service.Containers {
		keys = append(keys, loginKeys(RegistryOf(e.Value.Service.Containers[i].Image), user)...)
		for _, s := range e.Value.Service.Containers[i].Secrets {
			key, secret, _ := v.SecretOf(s)
			keys = append(append(keys, key, s.Secret), leaseKeys(v, &secret.Value)...)
		}
	}
	return keys
}

// ServiceUsing returns the key of a service that uses a secret or may roll back to it, or "".
func ServiceUsing(v *state.View, secret string) string {
	for key, e := range v.Services.All() {
		specs := []string{e.Value.Target, e.Value.Stable}
		if e.Value.Kept != nil {
			specs = append(specs, e.Value.Kept.Spec)
		}
		for _, hash := range specs {
			spec, _ := v.Specs.Get(hash)
			for i := range spec.Value.Service.Containers {
				if slices.ContainsFunc(spec.Value.Service.Containers[i].Secrets, func(s manifest.SecretUse) bool {
					return s.Secret == secret
				}) {
					return key
				}
			}
		}
	}
	return ""
}

// ProxyPrefix begins the names of the secrets that the ingress proxy needs on every unrestricted node.
const ProxyPrefix = ".ingress/proxy/"

// IsAlwaysRecipient reports whether a node may open a secret regardless of its tasks.
func IsAlwaysRecipient(name string, n state.Node) bool {
	if strings.HasPrefix(name, ProxyPrefix) {
		return !n.Restricted
	}
	isSharedLogin := strings.HasPrefix(name, api.LoginPrefix) && !n.Restricted
	return n.Role != state.RoleWorker || name == GossipKeys || isSharedLogin
}

// of returns the public keys of a secret's recipients by node ID.
func (r recipientIndex) of(name string) map[string]string {
	keys := map[string]string{}
	for id, n := range r.nodes {
		if IsAlwaysRecipient(name, n) || r.uses[name][id] {
			keys[id] = n.SealKey
		}
	}
	return keys
}

// Recipients returns the public keys of a secret's current recipients by node ID.
func (store *Store) Recipients(name string) map[string]string {
	return indexRecipients(store.View()).of(name)
}

// Reseal returns the changes that add missing recipients and drop removed nodes. With prune, it
// also drops workers that no longer use a secret; that is done only occasionally, because a
// replacement task may be about to need it. An error concerns single secrets and leaves the
// returned changes valid.
func (store *Store) Reseal(v *state.View, prune bool) ([]state.Item, error) {
	r := indexRecipients(v)
	var items []state.Item
	var errs []error
	for name, e := range v.Secrets.All() {
		to := r.of(name)
		for id := range e.Value.Keys {
			if node, here := r.nodes[id]; here && !prune {
				to[id] = node.SealKey
			}
		}
		item, err := store.sealTo(v, name, to)
		errs = append(errs, err)
		if item != nil {
			items = append(items, item)
		}
	}
	return items, errors.Join(errs...)
}

// sealTo returns the change that gives a secret exactly these recipients, or nil if it has them.
// Existing wrapped keys are reused, so the cost of a join does not grow with the cluster.
func (store *Store) sealTo(v *state.View, name string, to map[string]string) (state.Item, error) {
	e, ok := v.Secrets.Get(name)
	keys, missing := map[string][]byte{}, map[string]string{}
	for id, public := range to {
		if have := e.Value.Keys[id]; have != nil {
			keys[id] = have
		} else {
			missing[id] = public
		}
	}
	if !ok || len(missing) == 0 && len(keys) == len(e.Value.Keys) {
		return nil, nil
	}
	next := e.Value
	if len(missing) > 0 {
		var err error
		if next, err = store.cfg.Key.Rewrap(e.Value, store.cfg.ID, missing); err != nil {
			return nil, err
		}
		maps.Copy(keys, next.Keys)
	}
	next.Keys, next.SetAt = keys, preservedSetTime(v, e)
	return state.Item{state.Put(name, e.Version, next)}, nil
}

// grantToTasks returns the changes that let workers open the secrets of the given tasks.
func (store *Store) grantToTasks(v *state.View, tasks []state.Task) ([]state.Item, error) {
	var items []state.Item
	var errs []error
	missing := map[string]map[string]bool{}
	for _, t := range tasks {
		if e, _ := v.Nodes.Get(t.Node); e.Value.Role != state.RoleWorker {
			continue
		}
		for _, name := range usedByTask(v, &t) {
			e, ok := v.Secrets.Get(name)
			if !ok || e.Value.Keys[t.Node] != nil {
				continue
			}
			if missing[name] == nil {
				missing[name] = map[string]bool{}
			}
			missing[name][t.Node] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(missing)) {
		e, _ := v.Secrets.Get(name)
		to := map[string]string{}
		for id, node := range v.Nodes.All() {
			if e.Value.Keys[id] != nil || missing[name][id] {
				to[id] = node.Value.SealKey
			}
		}
		item, err := store.sealTo(v, name, to)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		items = append(items, item)
	}
	return items, errors.Join(errs...)
}

// GrantForPlan prepends the changes that let a plan's tasks open their secrets. A secret that
// cannot be sealed does not block the plan; the task's node reports the failure.
func (store *Store) GrantForPlan(plan *plan.Plan, v *state.View) {
	if !hasWorkers(v) {
		return
	}
	var tasks []state.Task
	for _, item := range plan.Items {
		for _, c := range item {
			var t state.Task
			if c.Table == "tasks" && len(c.Object) > 0 && json.Unmarshal(c.Object, &t) == nil {
				tasks = append(tasks, t)
			}
		}
	}
	items, err := store.grantToTasks(v, tasks)
	if err != nil {
		store.cfg.Logger.Warn("failed to seal secrets for new tasks", "err", err)
	}
	plan.Items = append(items, plan.Items...)
}

func hasWorkers(v *state.View) bool {
	for _, e := range v.Nodes.All() {
		if e.Value.Role == state.RoleWorker {
			return true
		}
	}
	return false
}

// HasMissingRecipient reports whether a task that changed after an index uses a secret that its
// node cannot open.
func (store *Store) HasMissingRecipient(v *state.View, since uint64) bool {
	if !hasWorkers(v) {
		return false
	}
	keys, complete := v.Since(since, "tasks")
	if !complete {
		return true
	}
	for _, key := range keys {
		t, _ := v.Tasks.Get(key)
		if node, _ := v.Nodes.Get(t.Value.Node); node.Value.Role != state.RoleWorker {
			continue
		}
		for _, name := range usedByTask(v, &t.Value) {
			if e, ok := v.Secrets.Get(name); ok && e.Value.Keys[t.Value.Node] == nil {
				return true
			}
		}
	}
	return false
}
