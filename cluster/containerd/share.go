package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/gitopsd/gitopsd/cluster/worker"
)

// This file holds how images go from node to node without a registry.

// Content opens a piece of an image that is on this node, as a manifest or a layer, by its digest. size is in bytes. fs.ErrNotExist where it is not here. The caller
// closes it.
func (r *Runtime) Content(ctx context.Context, dgst string) (piece io.ReadCloser, size int64, err error) {
	d, err := digest.Parse(dgst)
	if err != nil {
		return nil, 0, permanent("digest %q: %v", dgst, err)
	}
	at, err := r.client.ContentStore().ReaderAt(r.in(ctx), ocispec.Descriptor{Digest: d})
	if errdefs.IsNotFound(err) {
		return nil, 0, fmt.Errorf("%s is not on this node: %w", d, fs.ErrNotExist)
	}
	if err != nil {
		return nil, 0, wrap(err, "read image blob %s", d)
	}
	size = at.Size()
	if large, ok := at.(streamOnly); ok {
		size = large.ReaderAt.Size()
		if file := r.openBlobFile(ctx, d, size); file != nil {
			at.Close()
			return file, size, nil
		}
	}
	return struct {
		io.Reader
		io.Closer
	}{content.NewReader(at), at}, size, nil
}

// openBlobFile opens a blob in containerd's content directory, or returns nil if that is not accessible. Reading a
// layer through gRPC allocates its whole size in garbage, which grows the agent's heap during a transfer.
func (r *Runtime) openBlobFile(ctx context.Context, d digest.Digest, size int64) *os.File {
	got, err := r.client.IntrospectionService().Plugins(r.in(ctx), "type==io.containerd.content.v1")
	if err != nil || len(got.Plugins) != 1 {
		return nil
	}
	file, err := os.OpenInRoot(got.Plugins[0].Exports["root"], path.Join("blobs", d.Algorithm().String(), d.Encoded()))
	if err != nil {
		return nil
	}
	if info, err := file.Stat(); err != nil || info.Size() != size {
		file.Close()
		return nil
	}
	return file
}

// Take is Ensure with the image's pieces from where open finds them, and not from a registry. They are checked against their digests.
func (r *Runtime) Take(ctx context.Context, ref, dgst, platform string, open func(ctx context.Context, digest string) (io.ReadCloser, int64, error)) (worker.Image, error) {
	return r.ensure(ctx, ref, dgst, platform, origin{
		resolver: elsewhere{open},
		failed: func(_ context.Context, err error, tried string, _ reference.Named) error {
			return withKind(worker.ErrUnavailable, "%s from another node: %s", tried, plain(err))
		},
	})
}

// elsewhere is a registry made of other nodes. References have digests.
type elsewhere struct {
	open func(ctx context.Context, digest string) (io.ReadCloser, int64, error)
}

// maxManifest bounds a manifest or an index, in bytes, as registries do.
const maxManifest = 4 << 20

func (e elsewhere) Resolve(ctx context.Context, ref string) (string, ocispec.Descriptor, error) {
	n, err := named(ref)
	if err != nil {
		return "", ocispec.Descriptor{}, err
	}
	by, ok := n.(reference.Digested)
	if !ok {
		return "", ocispec.Descriptor{}, errors.New("the reference has no digest")
	}
	piece, size, err := e.open(ctx, by.Digest().String())
	if err != nil {
		return "", ocispec.Descriptor{}, err
	}
	defer piece.Close()
	raw, err := io.ReadAll(io.LimitReader(piece, maxManifest))
	if err != nil {
		return "", ocispec.Descriptor{}, err
	}
	if by.Digest().Algorithm().FromBytes(raw) != by.Digest() {
		return "", ocispec.Descriptor{}, fmt.Errorf("manifest %s does not match its digest or exceeds %d bytes",
			by.Digest(), maxManifest)
	}
	desc := ocispec.Descriptor{Digest: by.Digest(), Size: size}
	desc.MediaType, err = mediaType(raw)
	return ref, desc, err
}

func (e elsewhere) Fetcher(context.Context, string) (remotes.Fetcher, error) {
	return remotes.FetcherFunc(func(ctx context.Context, desc ocispec.Descriptor) (io.ReadCloser, error) {
		piece, _, err := e.open(ctx, desc.Digest.String())
		if err != nil {
			return nil, err
		}
		return struct { // no more than it should be, and one byte that tells that it is
			io.Reader
			io.Closer
		}{io.LimitReader(piece, desc.Size+1), piece}, nil
	}), nil
}

func (e elsewhere) Pusher(context.Context, string) (remotes.Pusher, error) {
	return nil, errors.New("images are not pushed to nodes")
}
