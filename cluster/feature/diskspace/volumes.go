package diskspace

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/internal/peer"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const (
	// sizeLifetime keeps open pages from walking the same directories continuously.
	sizeLifetime = time.Minute
	maxWalks     = 4
)

// sizeCache holds the recent sizes of this node's volumes, by key.
type sizeCache struct {
	walks chan struct{} // limits concurrent measurements
	mu    sync.Mutex
	sizes map[string]measuredSize
}

type measuredSize struct {
	api.VolumeSize
	at time.Time
}

func (n *node) serveVolumeSizes(ctx context.Context, r api.Reader, q api.StackQuery) ([]api.VolumeSize, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	_, scopeErr := r.Stacks(q.Stack)
	volumes, err := r.Volumes()
	if err = errors.Join(scopeErr, err); err != nil {
		return nil, err
	}
	byNode := map[string][]api.VolumeInfo{}
	for _, v := range volumes {
		// A host path may be a whole file system, and is not the stack's own data.
		isMeasured := new(manifest.Stack).KindOfVolume(v.Kind, v.Name).Has(manifest.GuardSize)
		if isMeasured && filepath.IsAbs(v.Path) && (q.Stack == "" || v.Stack == q.Stack) {
			byNode[v.Node] = append(byNode[v.Node], v)
		}
	}
	local := func() ([]api.VolumeSize, error) { return n.sizes.measureAll(ctx, byNode[n.ID]), nil }
	out := []api.VolumeSize{}
	for _, a := range peer.Ask(ctx, n.Peers, n.View(), slices.Sorted(maps.Keys(byNode)), api.ListVolumeSizes, q, local) {
		for _, v := range byNode[a.ID] { // other nodes do not know the caller's scope
			if a.Err != nil {
				out = append(out, api.VolumeSize{Key: v.Key, Error: a.Err.Error()})
			} else if i := slices.IndexFunc(a.Value, func(s api.VolumeSize) bool { return s.Key == v.Key }); i >= 0 {
				out = append(out, a.Value[i])
			}
		}
	}
	return out, nil
}

func (c *sizeCache) measureAll(request context.Context, volumes []api.VolumeInfo) []api.VolumeSize {
	// A client that leaves must not cause a partial result to be cached.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(request), measureTimeout)
	defer cancel()
	c.mu.Lock()
	maps.DeleteFunc(c.sizes, func(_ string, s measuredSize) bool { return time.Since(s.at) > sizeLifetime })
	c.mu.Unlock()
	sizes := make([]api.VolumeSize, len(volumes))
	var group sync.WaitGroup
	for i, v := range volumes {
		group.Go(func() { sizes[i] = c.measure(ctx, v) })
	}
	group.Wait()
	return sizes
}

func (c *sizeCache) measure(ctx context.Context, v api.VolumeInfo) api.VolumeSize {
	c.mu.Lock()
	cached, ok := c.sizes[v.Key]
	c.mu.Unlock()
	if ok {
		return cached.VolumeSize
	}
	size := api.VolumeSize{Key: v.Key, Error: "the measurement took more than " + measureTimeout.String()}
	select {
	case c.walks <- struct{}{}:
		defer func() { <-c.walks }()
	case <-ctx.Done():
		return size
	}
	var err error
	if size.Bytes, err = treeSize(ctx, v.Path, nil); err == nil {
		size.Error = ""
	} else if ctx.Err() == nil {
		size.Error = "some of its files could not be read" // the cause would name a file
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sizes[v.Key] = measuredSize{size, time.Now()}
	return size
}
