package cluster

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/vault"
	"github.com/gitopsd/gitopsd/reconcile/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/reconcile/team"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// setSecret stores a value and updates the stacks that use it.
func (n *Node) setSecret(ctx context.Context, op api.Operation) (api.Result, error) {
	name := op.Secret.Name
	if e, ok := n.View().Secrets.Get(name); ok && e.Value.Stack != "" {
		return api.Result{}, api.Conflictf("secret %s is defined by stack %s; change it in Git", name, e.Value.Stack)
	}
	if op.Canary && n.View().Format < state.ValuesFormat {
		return api.Result{}, api.Conflictf("an older gitopsd in the cluster does not support --canary for a secret; upgrade all nodes")
	}
	ref, err := n.secrets.Ref(ctx, name, op.Secret.Value)
	if err != nil {
		return api.Result{}, err
	}
	var scope team.Scope
	err = n.runInLeaderLoop(ctx, func(l *leader) (err error) { scope, err = l.scopeSecret(ctx, op); return err })
	if err != nil {
		return api.Result{}, err
	}
	message := "secret " + name + " is set" + forScope(scope)
	if op.Kind == api.OpSecretRevert {
		message = "secret " + name + " has its previous value again"
	}
	event := feature.Write{Operation: op, Message: message}.AuditEvent(n.now().Wall)
	write := vault.Write{
		Name:     name,
		Value:    op.Secret.Value,
		Ref:      ref,
		Actor:    op.Actor,
		Request:  "op/" + op.ID,
		Event:    &event,
		IsCanary: op.Canary,
	}
	if err := n.secrets.Put(ctx, write); err != nil {
		return api.Result{}, err
	}
	err = n.runInLeaderLoop(ctx, func(l *leader) error {
		for _, src := range control.Keys(l.View().Sources) {
			if err := l.admission.Reaccept(ctx, src); err != nil {
				return err
			}
		}
		message += describeKeptValues(l.View(), name)
		return nil
	})
	return api.Result{Index: n.View().Index, Message: message}, err
}

// revertSecret sets a secret to the last other value that was deployed.
func (n *Node) revertSecret(ctx context.Context, op api.Operation) (api.Result, error) {
	name := op.Secret.Name
	former, found := lastDeployedValue(n.View(), name)
	if !found {
		return api.Result{}, api.Conflictf("no earlier deployed value of secret %s is stored; run `gitopsctl secret set %[1]s`", name)
	}
	value, err := n.secrets.Open(former)
	if err != nil {
		return api.Result{}, err
	}
	defer clear(value)
	op.Secret = &api.SecretValue{Name: name, Value: value}
	return n.setSecret(ctx, op)
}

// lastDeployedValue returns the former value of a secret from the newest successful deployment that had one, or a later
// one that has served during an unfinished update.
func lastDeployedValue(v *state.View, name string) (value state.Secret, found bool) {
	current, _ := v.Secrets.Get(name)
	var newest time.Time
	for _, stack := range v.Stacks.All() {
		for _, o := range deployment.All(stack.Value) {
			release, _ := v.Releases.Get(o.Release)
			used := release.Value.Stack.Secrets
			i := slices.IndexFunc(used, func(s manifest.Secret) bool { return s.Name == name && s.Ref != current.Value.Ref })
			if i < 0 || o.Kind != state.Deployed || o.Started.Before(newest) {
				continue
			}
			former, isStored := v.Secrets.Get(state.FormerSecret(name, used[i].Ref))
			newest = o.Started
			value = former.Value
			found = isStored
		}
	}
	for _, stack := range v.Stacks.All() {
		rotated := rotatedRef(v, &stack.Value, name)
		for _, former := range v.Secrets.Below(state.FormerSecret(name, "")) {
			hasServed := former.Value.Ref == rotated || rotated == current.Value.Ref
			if rotated != "" && hasServed && former.Value.Ref != current.Value.Ref && former.Value.SetAt.After(value.SetAt) {
				value = former.Value
				found = true
			}
		}
	}
	return value, found
}

// rotatedRef returns the reference of a secret in the stable release of a stack if no deployment has ended with that
// release, or "".
func rotatedRef(v *state.View, s *state.Stack, name string) string {
	isStable := func(o state.Outcome) bool { return o.WorkingRelease() == s.Stable.Release }
	if s.Stable == nil || slices.ContainsFunc(deployment.All(*s), isStable) {
		return ""
	}
	release, _ := v.Releases.Get(s.Stable.Release)
	for _, secret := range release.Value.Stack.Secrets {
		if secret.Name == name {
			return secret.Ref
		}
	}
	return ""
}

// maxKeptValues bounds the services that the result of `secret set` names.
const maxKeptValues = 5

// describeKeptValues names the tasks that keep the previous value of a secret, as a suffix.
func describeKeptValues(v *state.View, secret string) string {
	var kept []string
	isSecret := func(s manifest.Secret) bool { return s.Name == secret }
	for name, e := range v.Stacks.All() {
		if e.Value.Applied == nil || !slices.ContainsFunc(v.AppliedRelease(&e.Value).Stack.Secrets, isSecret) {
			continue
		}
		status, _ := status.OfStack(v, name)
		for _, p := range status.Problems {
			if p.Rule == manifest.RuleSecretPending && p.Subject == secret {
				kept = append(kept, "; "+p.Message)
			}
		}
	}
	if len(kept) > maxKeptValues {
		kept = append(kept[:maxKeptValues], "; `gitopsctl status` names more")
	}
	return strings.Join(kept, "")
}

func (l *leader) removeSecret(ctx context.Context, op api.Operation) (api.Result, error) {
	v := l.View()
	e, ok := v.Secrets.Get(op.Secret.Name)
	if !ok {
		return api.Result{}, api.NotFoundf("secret", op.Secret.Name,
			slices.DeleteFunc(control.Keys(v.Secrets), func(n string) bool {
				return strings.HasPrefix(n, ".")
			}))
	}
	for name, st := range v.Stacks.All() {
		if st.Value.Applied == nil {
			continue
		}
		rel, _ := v.Releases.Get(st.Value.Applied.Release)
		for _, s := range rel.Value.Stack.Secrets {
			if s.Name == op.Secret.Name {
				return api.Result{}, api.Conflictf("stack %s uses secret %s; remove it from the stack first", name,
					op.Secret.Name)
			}
		}
	}
	if service := vault.ServiceUsing(v, op.Secret.Name); service != "" {
		return api.Result{}, api.Conflictf(
			"service %s uses secret %s or may roll back to it; wait for its rollout to finish", service, op.Secret.Name)
	}
	item := state.Item{state.Delete[state.Secret](op.Secret.Name, e.Version)}
	for key, former := range v.Secrets.Below(state.FormerSecret(op.Secret.Name, "")) {
		item = append(item, state.Delete[state.Secret](key, former.Version))
	}
	if scope, ok := team.SecretScopes.Get(v, op.Secret.Name); ok {
		item = append(item, team.SecretScopes.Delete(op.Secret.Name, scope.Version))
	}
	return l.commit(ctx, op, "secret "+op.Secret.Name+" removed", item)
}

func (l *leader) registryLogin(ctx context.Context, op api.Operation) (api.Result, error) {
	scope, err := api.ResolveScope(l.View(), op.Scope)
	if err != nil {
		return api.Result{}, err
	}
	sealed, err := l.secrets.SealLogin(op.Secret.Name, scope, op.User, op.Secret.Value)
	if err != nil {
		return api.Result{}, err
	}
	message := "saved the cluster login for " + op.Secret.Name
	if op.User != "" {
		message += " as " + op.User
	}
	e, _ := l.View().Secrets.Get(sealed.Name)
	return l.commit(ctx, op, message+forScope(scope), state.Item{state.Put(sealed.Name, e.Version, sealed)})
}

func (l *leader) registryLogout(ctx context.Context, op api.Operation) (api.Result, error) {
	v := l.View()
	scope, err := api.ResolveScope(v, op.Scope)
	if err != nil {
		return api.Result{}, err
	}
	key := scope.Key(api.LoginPrefix + op.Secret.Name)
	e, ok := v.Secrets.Get(key)
	if !ok {
		var have []string
		for _, r := range api.Registries(v) {
			have = append(have, r.Name+forScope(r.Scope))
		}
		return api.Result{}, api.NotFoundf("registry login", op.Secret.Name+forScope(scope), have)
	}
	return l.commit(ctx, op, "cluster login for "+op.Secret.Name+" removed"+forScope(scope), state.Item{
		state.Delete[state.Secret](key, e.Version),
	})
}
