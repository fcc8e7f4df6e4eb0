package sealedvalues

import (
	"context"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// StoreReader supplies sources with values from secret stores.
type StoreReader interface {
	// Supply makes reads the references of a source, and reads those that have no values yet. With keep, it
	// forgets no earlier reference. It returns a problem for each that still has no values.
	Supply(
		ctx context.Context, leader control.State, source string, reads []manifest.StoreRead, keep bool,
	) ([]manifest.Problem, error)
	// Refusal says why a source may not read a path, or is empty. It contacts no store.
	Refusal(source string, read manifest.StoreRead) string
}

type pollKey struct{}

// DuringPoll marks an admission that no user has requested. [StoreReader.Supply] then leaves a failing path to the
// store's own retries, which back off.
func DuringPoll(ctx context.Context) context.Context { return context.WithValue(ctx, pollKey{}, true) }

// IsPoll reports whether a context is from [DuringPoll].
func IsPoll(ctx context.Context) bool { return ctx.Value(pollKey{}) != nil }

// StoreValuesName returns the name of the secret that holds the [manifest.VariableSet] of a reference. It is among
// the source's variables, so a change renders the source again, and previews do not get it.
func StoreValuesName(source string, r manifest.StoreRead) string {
	return variablesOf(source, false) + "@" + r.Stack + "/" + r.Origin()
}
