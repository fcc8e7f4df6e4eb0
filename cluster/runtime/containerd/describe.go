package containerd

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	lru "github.com/hashicorp/golang-lru/v2"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// Describe implements [runtime.Images]. Nothing of the image is kept on the node.
func (r *Runtime) Describe(ctx context.Context, ref, platform string) (runtime.Image, error) {
	n, err := named(ref)
	if err != nil {
		return runtime.Image{}, err
	}
	match, err := matcher(platform)
	if err != nil {
		return runtime.Image{}, err
	}
	ctx = r.in(ctx)
	tried := lookUp + reference.FamiliarString(n)
	remote, desc, err := r.resolveRemote(ctx, n)
	if err != nil {
		return runtime.Image{}, err
	}
	img, _, err := readConfig(ctx, remote, desc, match)
	switch {
	case errdefs.IsFailedPrecondition(err):
		return runtime.Image{}, wrongContent(tried, n)
	case errdefs.IsNotFound(err):
		if no := noPlatform(ctx, remote, desc, n, platform, match); no != nil {
			return runtime.Image{}, no
		}
	}
	if err != nil {
		return runtime.Image{}, r.registryError(ctx, err, tried, n)
	}
	if err := img.checkPlatform(desc, n, platform, match); err != nil {
		return runtime.Image{}, err
	}
	return runtime.Image{Ref: ref, Digest: desc.Digest.String(), Config: img.facts(), ID: img.id}, nil
}

const lookUp = "look up image "

// resolveRemote resolves an image in its registry, and returns a reader for its manifests and configuration.
func (r *Runtime) resolveRemote(ctx context.Context, n reference.Named) (remoteDocuments, ocispec.Descriptor, error) {
	resolver := r.resolver(ctx)
	name, desc, err := resolver.Resolve(ctx, n.String())
	if err != nil {
		return remoteDocuments{}, desc, r.registryError(ctx, err, lookUp+reference.FamiliarString(n), n)
	}
	fetcher, err := resolver.Fetcher(ctx, name)
	if err != nil {
		return remoteDocuments{}, desc, r.registryError(ctx, err, lookUp+reference.FamiliarString(n), n)
	}
	return remoteDocuments{fetcher, n, r.manifests}, desc, nil
}

// Manifests and indexes are cached by repository and digest. Docker Hub counts each download of one as a pull, but not
// the HEAD request with which every lookup checks the tag and the login.
const (
	maxCachedManifests    = 512
	maxCachedManifestSize = 32 << 10
)

func newManifestCache() *lru.Cache[string, []byte] {
	cache, _ := lru.New[string, []byte](maxCachedManifests) // only a size below 1 is an error
	return cache
}

// maxPlatforms bounds the total length of an image's platform names, in bytes, because they are stored in the Raft log.
// Real images need less than a tenth of it.
const maxPlatforms = 4 << 10

// Platforms implements [runtime.Images]. It includes the 64-bit platforms that can run the image's 32-bit variants.
func (r *Runtime) Platforms(ctx context.Context, ref string) ([]string, error) {
	n, err := named(ref)
	if err != nil {
		return nil, err
	}
	ctx = r.in(ctx)
	remote, desc, err := r.resolveRemote(ctx, n)
	if err != nil {
		return nil, err
	}
	has, err := images.Platforms(ctx, remote, desc) // without attestations
	if err != nil {
		return nil, r.registryError(ctx, err, lookUp+reference.FamiliarString(n), n)
	}
	var out []string
	for _, p := range has {
		if p.OS == "" || p.Architecture == "" {
			return nil, nil // a hand-built image with an unknown platform
		}
		out = append(out, p.OS+"/"+p.Architecture)
		for _, larger := range []string{"linux/amd64", "linux/arm64"} {
			if match, err := matcher(larger); err == nil && match.Match(p) {
				out = append(out, larger)
			}
		}
	}
	slices.Sort(out)
	out = slices.Compact(out)
	if size := len(strings.Join(out, "")); size > maxPlatforms {
		return nil, permanent("image %s: platform list is %d bytes, over the limit of %d", reference.FamiliarString(n), size, maxPlatforms)
	}
	return out, nil
}

// remoteDocuments reads manifests, indexes and configurations from a registry into memory, up to maxDocument each.
type remoteDocuments struct {
	from  remotes.Fetcher
	image reference.Named
	cache *lru.Cache[string, []byte]
}

func (d remoteDocuments) ReaderAt(ctx context.Context, desc ocispec.Descriptor) (content.ReaderAt, error) {
	if err := checkDocument(desc.Digest.String(), desc.Size); err != nil {
		return nil, err
	}
	if err := desc.Digest.Validate(); err != nil {
		return nil, fmt.Errorf("digest %q: %w", desc.Digest, err)
	}
	key := pinned(d.image, desc.Digest)
	if raw, isCached := d.cache.Get(key); isCached {
		return document{bytes.NewReader(raw)}, nil
	}
	desc.URLs = nil // contact only the image's registry
	body, err := d.from.Fetch(ctx, desc)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	raw, err := io.ReadAll(io.LimitReader(body, maxDocument+1))
	if err != nil {
		return nil, err
	}
	if desc.Digest.Algorithm().FromBytes(raw) != desc.Digest {
		return nil, fmt.Errorf("content of %s: %w", desc.Digest, errdefs.ErrFailedPrecondition)
	}
	isManifest := images.IsManifestType(desc.MediaType) || images.IsIndexType(desc.MediaType)
	if isManifest && len(raw) <= maxCachedManifestSize {
		d.cache.Add(key, raw)
	}
	return document{bytes.NewReader(raw)}, nil
}

// document is a blob in memory.
type document struct{ *bytes.Reader }

func (document) Close() error { return nil }
