package containerd

import (
	"context"
	"time"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
)

// This file keeps the layers of an unfinished pull for the next attempt.

// pullRetention is how long they are kept, from the first attempt.
const pullRetention = 24 * time.Hour

// withPullLease returns a context with the lease that all pulls of a digest and platform share.
func (r *Runtime) withPullLease(ctx context.Context, subject string) (context.Context, error) {
	id := "pull-" + digest.FromString(subject).Encoded()
	_, err := r.client.LeasesService().Create(ctx, leases.WithID(id), leases.WithExpiration(pullRetention),
		leases.WithLabel(pullLabel, subject))
	if err != nil && !errdefs.IsAlreadyExists(err) {
		return nil, err
	}
	return leases.WithLease(ctx, id), nil
}

// releasePulls deletes the leases of the selected pulls, which frees what no image refers to.
func (r *Runtime) releasePulls(ctx context.Context, isSelected func(subject string) bool) {
	r.release(ctx, func(ctx context.Context) error {
		held, err := r.client.LeasesService().List(ctx)
		for _, l := range held {
			if subject := l.Labels[pullLabel]; subject == "" || !isSelected(subject) {
				continue
			}
			if err := r.client.LeasesService().Delete(ctx, l, leases.SynchronousDelete); err != nil && !errdefs.IsNotFound(err) {
				return err
			}
		}
		return err
	})
}
