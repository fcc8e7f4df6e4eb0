package containerd

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
	"github.com/gitopsd/gitopsd/sync/plain/ctxtime"
)

// containerd syncs its record of a layer, but not the files. Waiting for them would delay each first start, so they
// are synced later and then labeled. A layer that another process left without the label is compared with its blob.

const (
	syncedLabel = internalLabel + "synced"
	// syncDelay keeps the flush out of the start of the containers.
	syncDelay = 30 * time.Second
)

// layerTrust knows the layers that are intact, although they have no label yet.
type layerTrust struct {
	since    time.Time
	unpacked sync.Map // the diff IDs that this process has applied
	checks   sync.Map // a *layerCheck by chain ID
}

// layerCheck is one comparison of a layer with its blob. It continues if a caller stops waiting.
type layerCheck struct {
	done chan struct{}
	err  error
}

func (t *layerTrust) hasUnpacked(diffID digest.Digest, info snapshots.Info) bool {
	_, ok := t.unpacked.Load(diffID)
	return ok && info.Created.After(t.since)
}

// ensureIntact repairs the layers of an image that a power cut has damaged, and returns those that still need a sync.
func (r *Runtime) ensureIntact(
	ctx context.Context, image ocispec.Descriptor, match platforms.MatchComparer,
) (unsynced []string, err error) {
	if r.o.Snapshotter != "overlayfs" { // synced when they are unpacked
		return nil, nil
	}
	m, err := images.Manifest(ctx, r.client.ContentStore(), image, match)
	if err != nil {
		return nil, err
	}
	diffIDs, err := images.RootFS(ctx, r.client.ContentStore(), m.Config)
	if err != nil || len(diffIDs) != len(m.Layers) {
		return nil, err
	}
	for i, chain := range identity.ChainIDs(slices.Clone(diffIDs)) {
		info, err := r.client.SnapshotService(r.o.Snapshotter).Stat(ctx, chain.String())
		if err != nil {
			return nil, err
		}
		if info.Labels[syncedLabel] != "" {
			continue
		}
		if !r.trust.hasUnpacked(diffIDs[i], info) {
			err = r.checkLayerOnce(ctx, info.Name, m.Layers[i])
		}
		switch {
		case err == nil:
			unsynced = append(unsynced, info.Name)
		case ctx.Err() != nil, errors.Is(err, errDamagedLayer):
			return nil, err
		default: // no evidence of damage, so the image stays usable
			r.o.Logger.Warn("failed to verify an image layer", "layer", m.Layers[i].Digest, "error", err)
		}
	}
	return unsynced, nil
}

func (r *Runtime) checkLayerOnce(ctx context.Context, chain string, layer ocispec.Descriptor) error {
	stored, isStarted := r.trust.checks.LoadOrStore(chain, &layerCheck{done: make(chan struct{})})
	check := stored.(*layerCheck)
	if !isStarted {
		go func() {
			defer close(check.done)
			if check.err = r.repairLayer(r.in(r.closed), chain, layer); check.err != nil {
				r.trust.checks.Delete(chain)
			}
		}()
	}
	select {
	case <-check.done:
		return check.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// syncLayers flushes intact layers after a delay, and labels them. A failure only costs a later verification.
func (r *Runtime) syncLayers(chains []string, delay time.Duration) {
	if len(chains) == 0 {
		return
	}
	ctx := r.in(r.closed)
	if ctxtime.Sleep(ctx, delay); ctx.Err() != nil {
		return
	}
	err := durable.SyncFileSystem(r.root)
	for i := 0; err == nil && i < len(chains); i++ {
		info := snapshots.Info{Name: chains[i], Labels: map[string]string{syncedLabel: "true"}}
		_, err = r.client.SnapshotService(r.o.Snapshotter).Update(ctx, info, "labels."+syncedLabel)
	}
	if err != nil && ctx.Err() == nil && !errdefs.IsNotFound(err) {
		r.o.Logger.Warn("failed to sync image layers", "error", err)
	}
}
