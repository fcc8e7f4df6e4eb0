package membership

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/sealedvalues"
	"github.com/gitopsd/gitopsd/cluster/internal/periodic"
	"github.com/gitopsd/gitopsd/cluster/transport/trust"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// Rotate prepares the start of a key rotation, which RunKeys completes.
func (l *Leader) Rotate(_ context.Context, op api.Operation) (Change, error) {
	v := l.View()
	switch op.What {
	case api.RotateGossip:
		item, err := l.rotateGossipKey(v, "")
		if err != nil {
			return Change{}, err
		}
		return newChange("rotating the gossip key; all nodes will use the new key within seconds", item)
	case api.RotateAuthority:
		if op.Force {
			return l.revokeOldRoot()
		}
		a, err := l.CA(v)
		if err != nil {
			return Change{}, err
		}
		next, err := a.Rotate(l.cfg.Now())
		if err != nil {
			return Change{}, api.Conflictf("%v", err)
		}
		item, err := l.putCA(v, next)
		if err != nil {
			return Change{}, err
		}
		return newChange("created a new CA; the old one stays trusted for at least a day, until no node needs it", item)
	case api.RotateOverlay:
		item := l.rotateOverlayKeys(v)
		if len(item) == 0 {
			return Change{}, api.Conflictf("the overlay network is unencrypted and has no keys to rotate")
		}
		return newChange("rotating overlay keys; offline nodes rotate theirs when they return", item)
	}
	return Change{}, api.Invalidf("cannot rotate %q (valid values: authority, gossip, overlay)", op.What)
}

// rotateGossipKey returns the change that starts a gossip key rotation, withholding the key from a
// leaving node.
func (l *Leader) rotateGossipKey(v *state.View, leaves string) (state.Item, error) {
	r, err := l.OpenKeyring(v)
	if err != nil {
		return nil, err
	}
	to := l.cfg.Secrets.Recipients(sealedvalues.GossipKeys)
	delete(to, leaves)
	return l.putKeyring(v, r.startRotation(), to)
}

// rotateOverlayKeys returns the change that makes each node replace its overlay key, or nil for an
// unencrypted overlay.
func (l *Leader) rotateOverlayKeys(v *state.View) state.Item {
	if l.NewOverlayKey == nil {
		return nil
	}
	c, _ := v.Clusters.Get("cluster")
	c.Value.OverlayKeys++
	return state.Item{state.Put("cluster", c.Version, c.Value)}
}

// RunKeys is the controller that advances rotations, reseals secrets and retires old roots.
func (l *Leader) RunKeys(ctx context.Context, _ control.Leader) error {
	var seen uint64
	pruned := time.Now()
	work := periodic.Work{Name: "keys", Interval: control.GCInterval, Log: l}
	work.WakesOn = func(v *state.View, _ uint64) bool {
		return ctxtime.Sleep(ctx, time.Duration(v.Nodes.Len())*resealDelayPerNode) // joins then share a pass
	}
	return work.Run(ctx, func(ctx context.Context, view *state.View) (time.Duration, error) {
		prune := time.Since(pruned) >= control.GCInterval-periodic.Sweep
		if !prune && !control.TablesChanged(view, seen, "nodes", "secrets", "clusters") &&
			!l.cfg.Secrets.HasMissingRecipient(view, seen) {
			seen = view.Index
			return 0, nil
		}
		wait, err := l.reconcileKeys(ctx, view, prune)
		if err != nil && ctx.Err() == nil && !errors.Is(err, control.ErrConflict) {
			l.cfg.Logger.Warn("failed to update cluster keys", "err", err)
			return retryInterval, nil
		}
		if wait == 0 && err == nil {
			seen = view.Index
			if prune {
				pruned = time.Now()
			}
		}
		return min(wait, control.GCInterval), nil
	})
}

// resealDelayPerNode batches joins before resealing. Each reseal rewrites one wrapped key per node,
// so larger clusters wait longer.
const resealDelayPerNode = 5 * time.Millisecond

// reconcileKeys commits the key changes that are due and returns the delay until the next rotation
// step, or 0. For prune, see [sealedvalues.Store.Reseal].
func (l *Leader) reconcileKeys(ctx context.Context, v *state.View, prune bool) (time.Duration, error) {
	items, err := l.cfg.Secrets.Reseal(v, prune)
	if err != nil { // continue with the other secrets, and retry after the next change
		l.cfg.Logger.Warn("failed to reseal secrets", "err", err)
	}
	var wait time.Duration
	if e, ok := v.Secrets.Get(sealedvalues.GossipKeys); ok && len(items) == 0 {
		r, err := l.OpenKeyring(v)
		if err != nil {
			return 0, err
		}
		if next, turns := r.nextStep(); turns {
			if wait = e.At.Add(rotationStepDelay).Sub(l.Now().Log); wait <= 0 {
				item, err := l.putKeyring(v, next, l.cfg.Secrets.Recipients(sealedvalues.GossipKeys))
				if err != nil {
					return 0, err
				}
				items = append(items, item)
			}
		}
	}
	for _, item := range items { // one per entry, because secrets with many recipients are large
		if _, err := l.Propose(ctx, state.Command{Actor: "leader", Items: []state.Item{item}}); err != nil {
			return 0, err
		}
	}
	if old, err := l.retireOldRoot(v); err != nil || len(old) == 0 {
		return wait, err
	} else if _, err := l.Propose(ctx, state.Command{Actor: "leader", Items: []state.Item{old}}); err != nil {
		return 0, err
	}
	return wait, nil
}

// retireOldRoot returns the change that drops an old root once no node needs it, or nil.
func (l *Leader) retireOldRoot(v *state.View) (state.Item, error) {
	c, ok := v.Clusters.Get("cluster")
	if !ok || c.Value.Roots == "" {
		return nil, nil
	}
	roots, err := trust.ParseRoots([]byte(c.Value.Roots))
	if err != nil {
		return nil, err
	}
	var held []trust.Held
	for id, e := range v.Nodes.All() {
		h := trust.Held{Node: id}
		if cert := e.Value.Certificate; cert != nil {
			h.NotAfter = cert.Ends
			_ = h.Root.UnmarshalText([]byte(cert.Root)) // an invalid fingerprint counts as the old root
		}
		held = append(held, h)
	}
	next, err := roots.Retire(l.cfg.Now(), held)
	if err != nil || next == roots {
		return nil, nil //nolint:nilerr // the error only explains the wait
	}
	c.Value.Roots = string(next.PEM())
	return append(deleteUnusedTokens(v, next.Since()), state.Put("cluster", c.Version, c.Value)), nil
}

// revokeOldRoot prepares dropping the old root even though unreachable nodes still need it.
func (l *Leader) revokeOldRoot() (Change, error) {
	v := l.View()
	roots, err := Roots(v)
	if err != nil {
		return Change{}, err
	}
	up, gone, err := Unrenewed(v)
	switch {
	case err != nil:
		return Change{}, err
	case len(roots.Fingerprints()) < 2: // older versions forward the request without starting a rotation
		return Change{}, api.Conflictf("no CA rotation is in progress; " +
			"repeat the command on a node whose gitopsd is at least as new as the leader's")
	case len(up) > 0: // a node has returned, or the requester's view was stale
		return Change{}, notRenewedError(up)
	}
	c, _ := v.Clusters.Get("cluster")
	c.Value.Roots = string(roots.OnlyNewest().PEM())
	item := append(deleteUnusedTokens(v, l.cfg.Now()), state.Put("cluster", c.Version, c.Value))
	ring, err := l.rotateGossipKey(v, "") // otherwise locked-out nodes would look alive and get tasks
	if err != nil {
		return Change{}, err
	}
	return newChange(revocationMessage(gone), append(item, ring...))
}

// renewalTimeout is how long live nodes have to obtain a certificate from a new CA.
const renewalTimeout = 90 * time.Second

// AwaitRenewal waits until all live nodes have certificates from the newest root. It returns the
// message that describes revoking the old one.
func (m *Manager) AwaitRenewal(ctx context.Context) (string, error) {
	deadline := time.NewTimer(renewalTimeout)
	defer deadline.Stop()
	for {
		v := m.View()
		waits, gone, err := Unrenewed(v)
		if err != nil {
			return "", err
		}
		if len(waits) == 0 {
			return revocationMessage(gone), nil
		}
		select {
		case <-m.Changed(v.Index):
		case <-ctx.Done():
			return "", context.Cause(ctx)
		case <-deadline.C:
			return "", notRenewedError(waits)
		}
	}
}

func notRenewedError(names []string) error {
	return api.Conflictf("the old CA is still trusted because these nodes have no new certificate yet: %s; "+
		"check their logs or remove them with `gitopsctl node rm`, "+
		"then try again", strings.Join(names, ", "))
}

// Unrenewed returns the names of the live and the gone nodes that lack a certificate from the
// newest root.
func Unrenewed(v *state.View) (up, gone []string, err error) {
	roots, err := Roots(v)
	if err != nil {
		return nil, nil, err
	}
	for _, e := range v.Nodes.All() {
		switch cert := e.Value.Certificate; {
		case e.Value.Port == "", cert != nil && cert.Root == roots.Newest().String():
			// A single node has no certificate.
		case e.Value.Gone != nil:
			gone = append(gone, e.Value.Name)
		default:
			up = append(up, e.Value.Name)
		}
	}
	return up, gone, nil
}

// revocationMessage describes the consequences of revoking the old root.
func revocationMessage(gone []string) string {
	message := "revoked the old CA and deleted unused join tokens; existing access tokens pin the old CA, " +
		"so remove and recreate them"
	if len(gone) > 0 {
		message += "; these offline nodes are locked out, so remove them with `gitopsctl node rm` and join them " +
			"again: " + strings.Join(gone, ", ")
	}
	return message
}
