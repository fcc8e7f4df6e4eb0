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
	"github.com/gitopsd/gitopsd/cluster/control/peer"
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
	walk  func(ctx context.Context, dir string) (int64, error)
	mu    sync.Mutex
	sizes map[string]*measurement
}

// measurement is a size that is being taken, or is recent.
type measurement struct {
	done chan struct{}
	size api.VolumeSize
}

func newSizeCache() *sizeCache {
	return &sizeCache{
		walks: make(chan struct{}, maxWalks),
		walk:  func(ctx context.Context, dir string) (int64, error) { return treeSize(ctx, dir, nil) },
		sizes: map[string]*measurement{},
	}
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

// measureAll returns within measureTimeout, even if a file system hangs.
func (c *sizeCache) measureAll(request context.Context, volumes []api.VolumeInfo) []api.VolumeSize {
	// A client that leaves must not cause a partial result to be cached.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(request), measureTimeout)
	defer cancel()
	sizes := make([]api.VolumeSize, len(volumes))
	var group sync.WaitGroup
	for i, v := range volumes {
		group.Go(func() { sizes[i] = c.await(ctx, v) })
	}
	group.Wait()
	return sizes
}

func (c *sizeCache) await(ctx context.Context, v api.VolumeInfo) api.VolumeSize {
	c.mu.Lock()
	m, isKnown := c.sizes[v.Key]
	if !isKnown {
		m = &measurement{done: make(chan struct{}), size: timedOut(v)}
		c.sizes[v.Key] = m
		go c.measure(ctx, v, m)
	}
	c.mu.Unlock()
	select {
	case <-m.done:
		return m.size
	case <-ctx.Done():
		return timedOut(v)
	}
}

func timedOut(v api.VolumeInfo) api.VolumeSize {
	return api.VolumeSize{Key: v.Key, Error: "the measurement took more than " + measureTimeout.String()}
}

func (c *sizeCache) measure(ctx context.Context, v api.VolumeInfo, m *measurement) {
	defer close(m.done)
	forget := func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.sizes, v.Key)
	}
	select {
	case c.walks <- struct{}{}:
	case <-ctx.Done():
		forget()
		return
	}
	// A walk that hangs gives up its turn too.
	release := sync.OnceFunc(func() { <-c.walks })
	context.AfterFunc(ctx, release)
	defer release()

	var err error
	if m.size.Bytes, err = c.walk(ctx, v.Path); err == nil {
		m.size.Error = ""
	} else if ctx.Err() == nil {
		m.size.Error = "some of its files could not be read" // the cause would name a file
	}
	time.AfterFunc(sizeLifetime, forget)
}
