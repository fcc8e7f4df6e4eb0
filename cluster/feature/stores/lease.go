package stores

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"slices"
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
}

func isRetired(v *state.View, key string, l lease) bool {
	r, _ := references.Get(v, l.Reference)
	return r.Value.Lease != key
}

func (l lease) needsRenewal(now time.Time) bool {
	return !l.Final && l.Expires.Sub(now) <= l.TTL.Std()*2/3
}

// needsReplacement leaves the rollout half of the TTL. A renewal finds the end of a lease before that.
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
	next := e.Value
	var err error
	switch {
	case !exists:
		return false, nil
	case isRetired(v, key, next) && !s.hasUsers(v, key, next):
		_, err = p.call(ctx, "sys/leases/revoke", map[string]any{"lease_id": next.ID, "sync": true})
		if err == nil || now.After(next.Expires) {
			return false, commit(ctx, leader, append(deleteSecret(v, leasePrefix+key), leases.Delete(key, e.Version))...)
		}
		next.Unused, next.Error = true, err.Error()
	case next.needsRenewal(now):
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

// hasUsers reports whether a task has the values of a retired lease, or could still start with them. It looks into
// the sealed secrets themselves, because values can be combined with others and put in files. In doubt, it has users.
func (s *service) hasUsers(v *state.View, key string, l lease) bool {
	var own, current manifest.VariableSet
	if s.Secrets.OpenJSON(leasePrefix+key, &own) != nil {
		return time.Now().Before(l.Expires)
	}
	_ = s.Secrets.OpenJSON(l.Reference, &current) // the reference may be gone
	var marks [][]byte
	for _, variable := range own.Variables {
		if variable.Value != "" && !slices.Contains(current.Variables, variable) {
			quoted := bytes.TrimSpace(manifest.Canonical(variable.Value))
			marks = append(marks, []byte(variable.Value), quoted[1:len(quoted)-1])
		}
	}
	for hash := range liveSpecs(v, l.Stack) {
		spec, _ := v.Specs.Get(hash)
		for i := range spec.Value.Service.Containers {
			for _, use := range spec.Value.Service.Containers[i].Secrets {
				_, e, exists := v.SecretOf(use)
				if !exists {
					continue
				}
				data, err := s.Secrets.Open(e.Value)
				isUser := err != nil || slices.ContainsFunc(marks, func(m []byte) bool { return bytes.Contains(data, m) })
				if clear(data); isUser {
					return true
				}
			}
		}
	}
	return false
}

// liveSpecs returns the specs that the tasks of a stack have, are about to get, or would be rolled back to.
func liveSpecs(v *state.View, stack string) map[string]bool {
	specs := map[string]bool{}
	for id, e := range v.Tasks.Below(stack + "/") {
		r, _ := v.Reports.Get(id)
		if p := r.Value.Phase; p != state.PhaseGone && p != state.PhaseComplete && p != state.PhaseFailed {
			specs[e.Value.Spec] = true
		}
	}
	for _, e := range v.Services.Below(stack + "/") {
		specs[e.Value.Target], specs[e.Value.Stable] = true, true
		if e.Value.Kept != nil {
			specs[e.Value.Kept.Spec] = true
		}
	}
	st, _ := v.Stacks.Get(stack)
	releases := []string{st.Value.Wanted.Release}
	for _, a := range []*state.Applied{st.Value.Applied, st.Value.Stable} {
		if a != nil {
			releases = append(releases, a.Release)
		}
	}
	for _, id := range releases {
		release, _ := v.Releases.Get(id)
		for _, hash := range release.Value.Services {
			specs[hash] = true
		}
	}
	return specs
}
