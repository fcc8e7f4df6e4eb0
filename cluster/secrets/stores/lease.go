package stores

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// lease is one set of credentials from Vault. It is renewed as long as it is current or has users.
type lease struct {
	manifest.StoreRead
	Reference  string            `json:"reference"`
	ID         string            `json:"id"`
	Generation uint64            `json:"generation"`
	TTL        manifest.Duration `json:"ttl"` // as first granted
	Expires    time.Time         `json:"expires"`
	Final      bool              `json:"final,omitzero"`  // it cannot be extended
	Unused     bool              `json:"unused,omitzero"` // Error is about its revocation
	Error      string            `json:"error,omitempty"`

	LeasedPath string `json:"leasedPath,omitempty"` // set if it is among [state.Credentials]
	Lapsing    bool   `json:"lapsing,omitzero"`     // it is left to expire
}

// publish returns the change that makes a lease the current one of its path for all nodes. A rotation begins with half
// of the TTL left, and may spend half of that waiting.
func (l lease) publish(key string) state.Change {
	return state.Credentials.Set(l.LeasedPath+"/"+key, state.Credential{Secret: leasePrefix + key, Patience: l.TTL / 4})
}

func deleteLease(v *state.View, key string, e state.Entry[lease]) state.Item {
	changes := append(deleteSecret(v, leasePrefix+key), leases.Delete(key, e.Version))
	if c, exists := state.Credentials.Get(v, e.Value.LeasedPath+"/"+key); exists {
		changes = append(changes, state.Credentials.Delete(e.Value.LeasedPath+"/"+key, c.Version))
	}
	return changes
}

func isRetired(v *state.View, key string, l lease) bool {
	r, _ := references.Get(v, l.Reference)
	return r.Value.Lease != key
}

func (l lease) needsRenewal(now time.Time) bool {
	return !l.Final && l.Expires.Sub(now) <= l.TTL.Std()*2/3
}

// needsReplacement leaves the rotation half of the TTL. A renewal finds the end of a lease before that.
func (l lease) needsReplacement(d definition, now time.Time) bool {
	return l.Generation != d.Generation || now.After(l.Expires) || l.Final && l.Expires.Sub(now) <= l.TTL.Std()/2
}

// renewed returns the lease after a renewal that was requested at a time.
func (l lease) renewed(at time.Time, r response, err error) lease {
	l.Error, l.Unused = "", false
	switch {
	case errors.Is(err, statusError(http.StatusBadRequest)): // Vault no longer has it, or will not extend it
		l.Final, l.Error = true, "Vault refused the renewal; the lease may have been revoked"
		if soon := at.Add(l.TTL.Std() / 2); l.Expires.After(soon) {
			l.Expires = soon
		}
	case err != nil:
		l.Error = err.Error()
	default:
		l.Expires, l.Final = at.Add(r.ttl()), !r.Renewable || r.ttl() < l.TTL.Std()
	}
	return l
}

// tendLease renews or revokes a lease if that is due. It reports whether the store failed.
func (s *service) tendLease(ctx context.Context, leader control.State, p provider, key string) (bool, error) {
	defer s.lock(p.Name)()
	v, now := leader.View(), time.Now().UTC()
	e, exists := leases.Get(v, key)
	if !exists {
		return false, nil
	}
	next, usage := e.Value, inUse
	if isRetired(v, key, next) {
		usage = s.usageOf(v, key, next)
	}
	var err error
	switch next.Lapsing = usage == possible; {
	case usage == unused || next.Lapsing && now.After(next.Expires):
		_, err = p.call(ctx, "sys/leases/revoke", map[string]any{"lease_id": next.ID, "sync": true})
		if err == nil || now.After(next.Expires) {
			return false, commit(ctx, leader, deleteLease(v, key, e)...)
		}
		next.Unused, next.Error = true, err.Error()
	case usage == inUse && next.needsRenewal(now):
		var r response
		r, err = p.callVault(ctx, "sys/leases/renew",
			map[string]any{"lease_id": next.ID, "increment": int(next.TTL.Std().Seconds())})
		next = next.renewed(now, r, err)
	}
	if ctx.Err() != nil || next == e.Value {
		return err != nil, ctx.Err()
	}
	return err != nil, commit(ctx, leader, leases.Put(key, e.Version, next))
}
