package state

import (
	"path"
	"time"

	"github.com/gitopsd/gitopsd/reconcile/catalog"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// leaseTerm is the part of a secret store's lease that decisions read. Its name is the ID of its [Credential].
type leaseTerm struct {
	manifest.StoreRead
	Expires time.Time `json:"expires"` // wall time
}

const leaseTerms Records[leaseTerm] = "store-lease"

// ExpiryOf returns a reason if a lease has expired at a wall time.
func (v *View) ExpiryOf(c Credential, now time.Time) Reason {
	e, ok := leaseTerms.Get(v, path.Base(c.Secret))
	if !ok || !now.After(e.Value.Expires) {
		return Reason{}
	}
	return Reason{ID: catalog.SecretStoreExpired, Message: "the credentials from " + e.Value.Origin() + " have expired"}
}
