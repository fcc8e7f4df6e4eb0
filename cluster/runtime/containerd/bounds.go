package containerd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	units "github.com/docker/go-units"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"
)

// Images are untrusted. containerd's code verifies each digest and confines layers to their snapshot: paths with `..` or a
// leading slash, and symbolic links, cannot escape it, and the file system does not allow device nodes. It does not
// bound what is read into memory.

// maxDocument is the size limit of a manifest, index or configuration. It is the size that the OCI distribution
// specification requires registries to accept.
const maxDocument = 4 << 20

// documents is a content store that refuses to read a large blob into memory. Layers can be streamed.
type documents struct{ content.Store }

func (d *documents) ReaderAt(ctx context.Context, desc ocispec.Descriptor) (content.ReaderAt, error) {
	r, err := d.Store.ReaderAt(ctx, desc)
	if err != nil {
		return nil, err
	}
	tooLarge := checkDocument(desc.Digest.String(), r.Size())
	switch {
	case tooLarge == nil:
		return r, nil
	case isDocument(desc.MediaType):
		r.Close()
		return nil, tooLarge
	}
	return streamOnly{r, tooLarge}, nil
}

// streamOnly is a large blob that content.NewReader can stream and content.ReadBlob cannot load. The media
// type cannot decide this: an image may claim any type, and layers of a classic archive have none.
type streamOnly struct {
	content.ReaderAt
	tooLarge error
}

// Size bounds the buffer that content.ReadBlob allocates before its ReadAt fails.
func (s streamOnly) Size() int64 { return maxDocument + 1 }

func (s streamOnly) ReadAt(p []byte, offset int64) (int, error) {
	if len(p) > maxDocument {
		return 0, s.tooLarge
	}
	return s.ReaderAt.ReadAt(p, offset)
}

// Reader streams the whole blob. It is buffered because each ReadAt is a call to containerd.
func (s streamOnly) Reader() io.Reader {
	return bufio.NewReaderSize(content.NewReader(s.ReaderAt), 1<<20)
}

func isDocument(mediaType string) bool {
	return images.IsManifestType(mediaType) || images.IsIndexType(mediaType) || images.IsConfigType(mediaType)
}

func checkDocument(digest string, size int64) error {
	if size <= maxDocument {
		return nil
	}
	return permanent("image manifest or configuration %s is %s; the limit is %s",
		digest, units.BytesSize(float64(size)), units.BytesSize(maxDocument))
}

// documentLimiter rejects a pull's oversized documents before they are fetched. It records its error, because a
// goroutine that waits for the document may fail first with a different one.
type documentLimiter struct{ refused atomic.Pointer[error] }

func (b *documentLimiter) wrap(next images.Handler) images.Handler {
	return images.HandlerFunc(func(ctx context.Context, desc ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		if isDocument(desc.MediaType) {
			if err := checkDocument(desc.Digest.String(), desc.Size); err != nil {
				b.refused.CompareAndSwap(nil, &err)
				return nil, err
			}
		}
		return next.Handle(ctx, desc)
	})
}

// maxReserve is the most disk space, in bytes, that must stay free while an image is unpacked. A layer can expand
// without limit, and a full disk harms the whole machine.
const maxReserve = 256 << 20

// diskCheckInterval is the pause between checks of free space. A fast disk writes a few hundred MiB in that time.
const diskCheckInterval = 100 * time.Millisecond

// initDiskReserve finds the snapshotter's root directory, and reserves 1% of its disk, at most maxReserve.
func (r *Runtime) initDiskReserve(ctx context.Context) {
	got, err := r.client.IntrospectionService().Plugins(ctx, "type==io.containerd.snapshotter.v1,id=="+r.o.Snapshotter)
	if err != nil || len(got.Plugins) == 0 {
		return
	}
	r.root = got.Plugins[0].Exports["root"]
	if size, _, err := diskSpace(r.root); err == nil {
		r.reserve = min(size/100, maxReserve)
	}
}

// diskSpace returns the total and available bytes of the file system that holds dir.
func diskSpace(dir string) (size, left uint64, err error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return 0, 0, err
	}
	return fs.Blocks * uint64(fs.Bsize), fs.Bavail * uint64(fs.Bsize), nil
}

// UseSpaceFreer sets a function that deletes dispensable data from the disk of a directory, and reports whether there was
// any. Call it before the first pull.
func (r *Runtime) UseSpaceFreer(free func(ctx context.Context, dir string) bool) { r.spaceFreer = free }

func (r *Runtime) freeSpace(ctx context.Context) bool {
	return r.spaceFreer != nil && r.root != "" && r.spaceFreer(ctx, r.root)
}

// withDiskReserve calls do, and cancels it when the free space falls below the reserve.
func (r *Runtime) withDiskReserve(ctx context.Context, tried string, do func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	ended := make(chan error, 1)
	go func() { ended <- do(ctx) }()
	tick := time.NewTicker(diskCheckInterval)
	defer tick.Stop()
	for {
		if _, left, err := diskSpace(r.root); err == nil && left < r.reserve && !r.freeSpace(ctx) {
			cancel(&fullError{fmt.Sprintf("%s: stopped because the disk of %s has only %s left; "+
				"free some space or use a smaller image",
				tried, r.root, units.BytesSize(float64(left)))})
		}
		select {
		case err := <-ended:
			var full *fullError
			if err != nil && errors.As(context.Cause(ctx), &full) {
				return full
			}
			if err != nil && diskFull(err, tried) != nil && r.freeSpace(ctx) {
				return fmt.Errorf("%w: %w", errSpaceFreed, err)
			}
			return err
		case <-tick.C:
		}
	}
}

// diskFull returns a fullError if err reports ENOSPC, and nil otherwise. containerd reports it only in the message.
func diskFull(err error, tried string) error {
	if !strings.Contains(err.Error(), syscall.ENOSPC.Error()) {
		return nil
	}
	return &fullError{tried + ": containerd's disk is full: " + plain(err) +
		"; free some space or use a smaller image"}
}

// errSpaceFreed marks a failure for lack of space after which another attempt has more.
var errSpaceFreed = errors.New("old checkpoints were deleted since")

type fullError struct{ text string }

func (e *fullError) Error() string { return e.text }
func (e *fullError) Unwrap() error { return syscall.ENOSPC }
