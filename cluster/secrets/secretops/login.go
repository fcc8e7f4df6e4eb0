package secretops

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

func (c commands) registryLogin(ctx context.Context, r feature.Request) (api.Result, error) {
	scope, err := api.ResolveScope(c.View(), r.Scope)
	if err != nil {
		return api.Result{}, err
	}
	sealed, err := c.Secrets.SealLogin(r.Secret.Name, scope, r.User, r.Secret.Value)
	if err != nil {
		return api.Result{}, err
	}
	message := "saved the cluster login for " + r.Secret.Name
	if r.User != "" {
		message += " as " + r.User
	}
	e, _ := c.View().Secrets.Get(sealed.Name)
	return r.Commit(ctx, message+forScope(scope), state.Put(sealed.Name, e.Version, sealed))
}

func (c commands) registryLogout(ctx context.Context, r feature.Request) (api.Result, error) {
	v := c.View()
	scope, err := api.ResolveScope(v, r.Scope)
	if err != nil {
		return api.Result{}, err
	}
	key := scope.Key(api.LoginPrefix + r.Secret.Name)
	e, ok := v.Secrets.Get(key)
	if !ok {
		var have []string
		for _, r := range api.Registries(v) {
			have = append(have, r.Name+forScope(r.Scope))
		}
		return api.Result{}, api.NotFoundf("registry login", r.Secret.Name+forScope(scope), have)
	}
	return r.Commit(ctx, "cluster login for "+r.Secret.Name+" removed"+forScope(scope),
		state.Delete[state.Secret](key, e.Version))
}
