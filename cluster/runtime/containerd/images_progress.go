package containerd

import (
	"context"
	"errors"
	"io"
	"sync"

	"github.com/containerd/containerd/v2/core/remotes"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// meteredResolver reports the bytes of one download attempt. The total covers the blobs requested so far, which
// excludes layers that are already on the node.
type meteredResolver struct {
	remotes.Resolver
	report func(done, total int64)

	mu          sync.Mutex
	done, total int64
	stalled     *stallError // set if a blob stalled after some of it had arrived
}

func (m *meteredResolver) Fetcher(ctx context.Context, ref string) (remotes.Fetcher, error) {
	fetcher, err := m.Resolver.Fetcher(ctx, ref)
	if err != nil {
		return nil, err
	}
	return remotes.FetcherFunc(func(ctx context.Context, desc ocispec.Descriptor) (io.ReadCloser, error) {
		body, err := fetcher.Fetch(ctx, desc)
		if err != nil {
			return nil, err
		}
		m.add(0, desc.Size)
		blob := &meteredBlob{ReadCloser: body, meter: m}
		if seeker, ok := body.(io.Seeker); ok {
			return resumableBlob{blob, seeker}, nil
		}
		return blob, nil
	}), nil
}

func (m *meteredResolver) add(done, total int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.done += done
	m.total += total
	m.report(m.done, m.total)
}

// stall returns the error of a blob that is worth resuming, or nil.
func (m *meteredResolver) stall() *stallError {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stalled
}

type meteredBlob struct {
	io.ReadCloser
	meter    *meteredResolver
	offset   int64
	received bool
}

func (b *meteredBlob) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.offset += int64(n)
	b.received = b.received || n > 0
	b.meter.add(int64(n), 0)
	if stalled, ok := errors.AsType[*stallError](err); ok && b.received {
		b.meter.mu.Lock()
		defer b.meter.mu.Unlock()
		b.meter.stalled = stalled
	}
	return n, err
}

// resumableBlob exposes Seek, with which containerd resumes a partial download by a range request.
type resumableBlob struct {
	*meteredBlob
	seeker io.Seeker
}

func (b resumableBlob) Seek(offset int64, whence int) (int64, error) {
	at, err := b.seeker.Seek(offset, whence)
	if err == nil {
		b.meter.add(at-b.offset, 0)
		b.offset = at
	}
	return at, err
}
