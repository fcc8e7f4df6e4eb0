package secretops

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/release/deployment"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/status"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// setSecret stores a value and updates the stacks that use it.
func (c commands) setSecret(ctx context.Context, r feature.Request) (api.Result, error) {
	name := r.Secret.Name
	if e, ok := c.View().Secrets.Get(name); ok && e.Value.Stack != "" {
		return api.Result{}, api.Conflictf("secret %s is defined by stack %s; change it in Git", name, e.Value.Stack)
	}
	ref, err := c.Secrets.Ref(ctx, name, r.Secret.Value)
	if err != nil {
		return api.Result{}, err
	}
	var scope team.Scope
	err = r.Leader.Do(ctx, func() (err error) { scope, err = c.scopeSecret(ctx, r); return err })
	if err != nil {
		return api.Result{}, err
	}
	message := "secret " + name + " is set" + forScope(scope)
	if r.Kind == api.OpSecretRevert {
		message = "secret " + name + " has its previous value again"
	}
	event := feature.Write{Operation: r.Operation, Message: message}.AuditEvent(c.Now().Wall)
	write := sealedvalues.Write{
		Name:     name,
		Value:    r.Secret.Value,
		Ref:      ref,
		Actor:    r.Actor,
		Request:  "op/" + r.ID,
		Event:    &event,
		IsCanary: r.Canary,
	}
	if err := c.Secrets.Put(ctx, write); err != nil {
		return api.Result{}, err
	}
	err = r.Leader.Do(ctx, func() error {
		for _, src := range c.View().Sources.Keys() {
			if err := c.pipeline(r.Leader).Reaccept(ctx, src); err != nil {
				return err
			}
		}
		message += describeKeptValues(c.View(), name)
		return nil
	})
	return api.Result{Index: c.View().Index, Message: message}, err
}

// revertSecret sets a secret to the last other value that was deployed.
func (c commands) revertSecret(ctx context.Context, r feature.Request) (api.Result, error) {
	name := r.Secret.Name
	former, found := lastDeployedValue(c.View(), name)
	if !found {
		return api.Result{}, api.Conflictf("no earlier deployed value of secret %s is stored; run `gitopsctl secret set %[1]s`", name)
	}
	value, err := c.Secrets.Open(former)
	if err != nil {
		return api.Result{}, err
	}
	defer clear(value)
	r.Secret = &api.SecretValue{Name: name, Value: value}
	return c.setSecret(ctx, r)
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

func (c commands) removeSecret(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	e, ok := v.Secrets.Get(r.Secret.Name)
	if !ok {
		return api.Result{}, api.NotFoundf("secret", r.Secret.Name,
			slices.DeleteFunc(v.Secrets.Keys(), func(n string) bool {
				return strings.HasPrefix(n, ".")
			}))
	}
	for name, st := range v.Stacks.All() {
		if st.Value.Applied == nil {
			continue
		}
		rel, _ := v.Releases.Get(st.Value.Applied.Release)
		for _, s := range rel.Value.Stack.Secrets {
			if s.Name == r.Secret.Name {
				return api.Result{}, api.Conflictf("stack %s uses secret %s; remove it from the stack first", name,
					r.Secret.Name)
			}
		}
	}
	if service := sealedvalues.ServiceUsing(v, r.Secret.Name); service != "" {
		return api.Result{}, api.Conflictf(
			"service %s uses secret %s or may roll back to it; wait for its rollout to finish", service, r.Secret.Name)
	}
	item := state.Item{state.Delete[state.Secret](r.Secret.Name, e.Version)}
	for key, former := range v.Secrets.Below(state.FormerSecret(r.Secret.Name, "")) {
		item = append(item, state.Delete[state.Secret](key, former.Version))
	}
	if scope, ok := team.SecretScopes.Get(v, r.Secret.Name); ok {
		item = append(item, team.SecretScopes.Delete(r.Secret.Name, scope.Version))
	}
	return r.Commit(ctx, "secret "+r.Secret.Name+" removed", item...)
}
