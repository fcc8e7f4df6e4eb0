package stores

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

const (
	checkInterval = time.Second
	retryInterval = 5 * time.Second  // after the first failure that concerns a lease or the token
	rereadDelay   = 30 * time.Second // after the first failure of a path without a lease
)

// run keeps one goroutine for each store, so that a slow store delays no other.
func (s *service) run(ctx context.Context, leader control.Leader) error {
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stops := map[string]context.CancelFunc{}
	return periodic.Follow(ctx, leader, func(v *state.View, seen uint64) error {
		if definitions.Changed(v, seen) {
			defined := maps.Collect(definitions.All(v))
			for name, stop := range stops {
				if _, exists := defined[name]; !exists {
					stop()
					delete(stops, name)
				}
			}
			for name := range defined {
				if stops[name] == nil {
					ctx, stop := context.WithCancel(ctx)
					stops[name] = stop
					group.Go(func() { (&keeper{service: s, leader: leader, store: name}).run(ctx) })
				}
			}
		}
		if control.TablesChanged(v, seen, "sources") {
			for key, e := range references.All(v) {
				if v.Sources.Ref(e.Value.Source) == nil {
					if err := s.forget(ctx, leader, key, e.Value.Store); err != nil {
						return err
					}
				}
			}
		}
		return nil
	})
}

// keeper keeps the token, leases and values of one store current. All that it must not lose is in the log.
type keeper struct {
	*service
	leader   control.State
	store    string
	version  uint64               // of the definition that due belongs to
	due      map[string]time.Time // earliest next attempt by reference or lease
	tokenDue time.Time
	tokenTTL time.Duration  // as last seen
	failures map[string]int // in a row, by reference or lease; "" is the token
}

// backOff counts a failure, and returns when to try again. The delay doubles up to the limit.
func (k *keeper) backOff(key string, first, limit time.Duration) time.Time {
	delay := first << min(k.failures[key], 20)
	k.failures[key]++
	return time.Now().Add(min(delay, limit))
}

// retryLimit returns the longest delay for something that expires. It leaves several attempts within the TTL.
func retryLimit(d definition, ttl time.Duration) time.Duration {
	return max(retryInterval, min(d.Refresh.Std(), ttl/10))
}

func (k *keeper) run(ctx context.Context) {
	periodic.Work{Name: "secret-stores", Interval: checkInterval}.Do(ctx, func(*state.View) {
		if err := k.step(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, control.ErrConflict) {
			k.Logger.Warn("failed to update secret store", "store", k.store, "err", err)
		}
	})
}

func (k *keeper) step(ctx context.Context) (err error) {
	d, exists := definitions.Get(k.leader.View(), k.store)
	if !exists {
		return nil
	}
	if d.Version != k.version {
		k.version, k.due, k.tokenDue, k.failures = d.Version, map[string]time.Time{}, time.Time{}, map[string]int{}
		defer func() { k.passes.Store(k.store, pass{d.Version, err}) }()
	}
	maps.DeleteFunc(k.due, func(_ string, at time.Time) bool { return !time.Now().Before(at) })
	p, err := k.provider(d.Value)
	if err != nil {
		return err
	}
	errs := []error{k.upgradeLeases(ctx, k.leader)}
	errs = append(errs, k.tendToken(ctx, d.Value, p))
	for key, e := range leases.All(k.leader.View()) {
		if e.Value.Store == k.store && k.due[key].IsZero() {
			hasFailed, err := k.tendLease(ctx, k.leader, p, key)
			errs = append(errs, err)
			if hasFailed {
				k.due[key] = k.backOff(key, retryInterval, retryLimit(d.Value, e.Value.TTL.Std()))
			} else {
				delete(k.failures, key)
			}
		}
	}
	for key, e := range references.All(k.leader.View()) {
		if e.Value.Store == k.store && k.due[key].IsZero() {
			errs = append(errs, k.tendReference(ctx, d.Value, key))
		}
	}
	return errors.Join(errs...)
}

func (k *keeper) tendToken(ctx context.Context, d definition, p provider) error {
	if time.Now().Before(k.tokenDue) {
		return nil
	}
	wait, err := time.Hour, error(nil)
	if p.Kind == api.StoreVault {
		wait, err = p.renewToken(ctx)
	}
	if err != nil && wait == 0 {
		k.tokenDue = k.backOff("", retryInterval, retryLimit(d, cmp.Or(k.tokenTTL, 10*time.Minute)))
	} else {
		k.tokenDue, k.tokenTTL, k.failures[""] = time.Now().Add(max(wait, retryInterval)), 3*wait, 0
	}
	switch old, exists := tokenErrors.Get(k.leader.View(), k.store); {
	case ctx.Err() != nil:
	case err == nil && exists:
		return commit(ctx, k.leader, tokenErrors.Delete(k.store, old.Version))
	case err != nil && err.Error() != old.Value:
		return commit(ctx, k.leader, tokenErrors.Set(k.store, err.Error()))
	}
	return nil
}

func (k *keeper) tendReference(ctx context.Context, d definition, key string) error {
	defer k.lock(k.store)()
	v := k.leader.View()
	e, exists := references.Get(v, key)
	if changes := retireUnlisted(v, key, e); len(changes) > 0 {
		return commit(ctx, k.leader, changes...)
	}
	if !exists || e.Value.isDormant(v) || !isDue(v, d, e.Value, time.Now()) {
		return nil
	}
	k.due[key] = time.Now().Add(retryInterval) // also bounds how fast leases are created
	if err := k.read(ctx, k.leader, key, e); err != nil {
		return err
	}
	e, _ = references.Get(k.leader.View(), key)
	l, isLeased := leases.Get(k.leader.View(), e.Value.Lease)
	switch {
	case e.Value.Error != "" && (isLeased || e.Value.Leased):
		k.due[key] = k.backOff(key, retryInterval, retryLimit(d, cmp.Or(l.Value.TTL, d.Refresh).Std()))
	case e.Value.Error != "": // a lasting failure must not exhaust the store's rate limit
		k.due[key] = k.backOff(key, rereadDelay, d.Refresh.Std())
	case !isLeased:
		k.due[key] = time.Now().Add(d.Refresh.Std())
		fallthrough
	default:
		delete(k.failures, key)
	}
	return nil
}

// isDue reports whether reading a reference is of use. Each read of a leased path creates new credentials.
func isDue(v *state.View, d definition, r reference, now time.Time) bool {
	l, isLeased := leases.Get(v, r.Lease)
	return !isLeased || r.Error != "" || !d.allows(r.Source, r.Path) || l.Value.needsReplacement(d, now)
}
