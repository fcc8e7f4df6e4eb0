package secretops

import (
	"context"
	"slices"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// scopeSecret records the scope of a secret that is about to be set, and returns it. It runs in the decision loop and
// before the value is stored, so that no stack outside the scope can be accepted in between.
func (c commands) scopeSecret(ctx context.Context, r feature.Request) (team.Scope, error) {
	v, name := c.View(), r.Secret.Name
	scope, err := api.ResolveScope(v, r.Scope)
	if err != nil {
		return scope, err
	}
	old, isScoped := team.SecretScopes.Get(v, name)
	isClusterWide := scope == team.Scope{}
	switch {
	case scope == old.Value, isClusterWide && !r.Rescope:
		return old.Value, nil
	case isScoped && !r.Rescope:
		return scope, api.Conflictf("secret %s belongs to %s; choose another name, or replace it with --rescope",
			name, old.Value)
	}
	teams, _ := team.Published.Get(v, "")
	for _, user := range team.SecretUsers(v, name) {
		if !scope.Contains(user) && !slices.Contains(teams.Value.Of(user.Source).Secrets, name) {
			return scope, api.Conflictf("%s uses secret %s and would get the new value; remove the secret from that "+
				"stack, or list it under sources.%s.secrets in the policy source", user, name, user.Source)
		}
	}
	change := team.SecretScopes.Put(name, old.Version, scope)
	if isClusterWide {
		change = team.SecretScopes.Delete(name, old.Version)
	}
	_, err = r.Leader.Propose(ctx, state.Command{Actor: r.Actor, Items: []state.Item{{change}}})
	return scope, err
}

// forScope completes a message about a credential.
func forScope(s team.Scope) string {
	if s == (team.Scope{}) {
		return ""
	}
	return " for " + s.String()
}
