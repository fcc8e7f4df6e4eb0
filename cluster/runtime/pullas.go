package runtime

import (
	"context"

	"github.com/gitopsd/gitopsd/reconcile/placement/team"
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

type unreviewedKey struct{}

// Unreviewed returns a context for image references that nobody has merged. With it, [Images] connects to no link-local
// address, such as a cloud's metadata service.
func Unreviewed(ctx context.Context) context.Context {
	return context.WithValue(ctx, unreviewedKey{}, true)
}

// IsUnreviewed reports whether a context comes from [Unreviewed].
func IsUnreviewed(ctx context.Context) bool { return ctx.Value(unreviewedKey{}) != nil }
