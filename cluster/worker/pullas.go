package worker

import (
	"context"

	"github.com/gitopsd/gitopsd/reconcile/team"
)

type pullerKey struct{}

// PullAs returns a context in which [Images] prefers the registry logins of a source or stack.
func PullAs(ctx context.Context, user team.Scope) context.Context {
	return context.WithValue(ctx, pullerKey{}, user)
}

// Puller returns the user that [PullAs] set, or the zero scope.
func Puller(ctx context.Context) team.Scope {
	user, _ := ctx.Value(pullerKey{}).(team.Scope)
	return user
}
