package reconcile

import (
	"time"

	"github.com/gitopsd/gitopsd/reconcile/operate"
	"github.com/gitopsd/gitopsd/reconcile/plan"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file exports the decisions behind retry and rollback.

// ReasonTied is given for a stack that another stack of its commit has stopped. A retry is about that one.
const ReasonTied = plan.ReasonTied

type (
	// RetryRequest selects what to try again.
	RetryRequest = operate.RetryRequest
	// Retrial is what a retry does.
	Retrial = operate.Retrial
)

// Retry decides how a stack tries again.
func Retry(v *state.View, req RetryRequest, now time.Time) (Retrial, error) {
	return operate.Retry(v, req, now)
}

// StoreRelease returns the hash of a rendered stack's release, and the changes that store what the log lacks of it.
func StoreRelease(v *state.View, spec *manifest.Stack, platforms map[string][]string) (string, state.Item, error) {
	return operate.StoreRelease(v, spec, platforms)
}

// DeclareSnapshots registers the records, by service key, that say whether a service has a snapshot. Call it from init.
func DeclareSnapshots(kind string, has func(v *state.View, service string) bool) {
	volumes.DeclareSnapshots(kind, has)
}

// HasSnapshot reports whether a backup of a service, whose key is given, has succeeded.
func HasSnapshot(v *state.View, service string) bool { return volumes.HasSnapshot(v, service) }
