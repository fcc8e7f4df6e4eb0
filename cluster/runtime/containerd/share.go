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

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// This file transfers images between nodes without a registry.

// Content opens a local image blob, such as a manifest or layer, by digest. size is in bytes. It returns fs.ErrNotExist
// if the blob is not on this node. The caller must close the blob.
func (r *Runtime) Content(ctx context.Context, dgst string) (blob io.ReadCloser, size int64, err error) {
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

// Take is like Ensure, but reads the image's blobs through open instead of from a registry. It verifies their digests.
func (r *Runtime) Take(ctx context.Context, ref, dgst, platform string, open func(ctx context.Context, digest string) (io.ReadCloser, int64, error)) (runtime.Image, error) {
	return r.ensure(ctx, ref, dgst, platform, origin{
		resolver: peerResolver{open},
		failed: func(_ context.Context, err error, tried string, _ reference.Named) error {
			return withKind(runtime.ErrUnavailable, "%s from another node: %s", tried, plain(err))
		},
	})
}

// peerResolver fetches images from other nodes. References must include a digest.
type peerResolver struct {
	open func(ctx context.Context, digest string) (io.ReadCloser, int64, error)
}

// maxManifest bounds a manifest or an index, in bytes, as registries do.
const maxManifest = 4 << 20

func (e peerResolver) Resolve(ctx context.Context, ref string) (string, ocispec.Descriptor, error) {
	n, err := named(ref)
	if err != nil {
		return "", ocispec.Descriptor{}, err
	}
	by, ok := n.(reference.Digested)
	if !ok {
		return "", ocispec.Descriptor{}, errors.New("the reference has no digest")
	}
	blob, size, err := e.open(ctx, by.Digest().String())
	if err != nil {
		return "", ocispec.Descriptor{}, err
	}
	defer blob.Close()
	raw, err := io.ReadAll(io.LimitReader(blob, maxManifest))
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

func (e peerResolver) Fetcher(context.Context, string) (remotes.Fetcher, error) {
	return remotes.FetcherFunc(func(ctx context.Context, desc ocispec.Descriptor) (io.ReadCloser, error) {
		blob, _, err := e.open(ctx, desc.Digest.String())
		if err != nil {
			return nil, err
		}
		return struct { // one extra byte reveals an oversized blob
			io.Reader
			io.Closer
		}{io.LimitReader(blob, desc.Size+1), blob}, nil
	}), nil
}

func (e peerResolver) Pusher(context.Context, string) (remotes.Pusher, error) {
	return nil, errors.New("images are not pushed to nodes")
}
