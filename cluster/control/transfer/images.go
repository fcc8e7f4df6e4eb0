package transfer

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/control/peer"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/reconcile/state"
)

// ImageShare exports and imports image content. All methods are safe for concurrent use and honor
// their context.
type ImageShare interface {
	// Content opens a manifest or layer by digest and returns its size in bytes, or fs.ErrNotExist.
	// The caller closes it.
	Content(ctx context.Context, digest string) (content io.ReadCloser, size int64, err error)
	// Take imports an image from the content that open provides, verifying all digests.
	Take(ctx context.Context, ref, digest, platform string,
		open func(ctx context.Context, digest string) (io.ReadCloser, int64, error)) (runtime.Image, error)
}

// Images serves local images to peers and fetches images from them. It implements [runtime.Peers].
type Images struct {
	control.State
	cfg Config
}

// NewImages returns the image replicator of a node.
func NewImages(s control.State, cfg Config) *Images { return &Images{State: s, cfg: cfg} }

// Image returns the digest of a local image. See [api.Peers].
func (im *Images) Image(ctx context.Context, ref, platform string) (string, error) {
	if err := im.authorizeImage(ctx, ref); err != nil {
		return "", err
	}
	img, err := im.cfg.LocalImages.Local(ctx, ref, platform)
	if errors.Is(err, runtime.ErrNotFound) {
		return "", fmt.Errorf("%w: %w", err, fs.ErrNotExist)
	}
	return img.Digest, err
}

// Content opens a manifest or layer of a local image. See [api.Peers].
func (im *Images) Content(ctx context.Context, digest string) (io.ReadCloser, int64, error) {
	if im.cfg.Images == nil {
		return nil, 0, fs.ErrNotExist
	}
	return im.cfg.Images.Content(ctx, digest)
}

// imageQueryTimeout is how long peers have to report whether they have an image.
const imageQueryTimeout = 3 * time.Second

// holder is a peer that has an image.
type holder struct {
	id, name, digest string
	worker           bool
	client           *api.Client
}

// content opens a manifest or layer on the peer.
func (h holder) content(ctx context.Context, digest string) (content io.ReadCloser, size int64, err error) {
	content, err = peer.OpenStream(ctx, func(ctx context.Context) (r io.ReadCloser, err error) {
		r, size, err = h.client.Content(ctx, digest)
		return r, err
	})
	return content, size, err
}

// findHolders queries all peers in parallel. The order of the result differs per node, which
// spreads the load.
func (im *Images) findHolders(ctx context.Context, ref, platform string) []holder {
	ctx, cancel := context.WithTimeout(ctx, imageQueryTimeout)
	defer cancel()
	v := im.View()
	var ids []string
	for id, e := range v.Nodes.All() {
		isUp := e.Value.Gone == nil && !e.Value.Joining()
		// A restricted worker must not supply code to other nodes.
		if id != im.cfg.ID && isUp && !e.Value.Restricted {
			ids = append(ids, id)
		}
	}
	ask := func(id string) (h holder, err error) {
		node := &v.Nodes.Ref(id).Value
		h = holder{id: id, name: node.Name, worker: node.Role == state.RoleWorker}
		if h.client, err = im.cfg.Peers.Client(id); err == nil {
			h.digest, err = h.client.Image(ctx, ref, platform)
		}
		return h, err
	}
	var have []holder
	for _, a := range peer.Each(v, ids, ask) {
		if a.Err == nil && blob.Valid(a.Value.digest) {
			have = append(have, a.Value)
		}
	}
	slices.SortFunc(have, func(a, b holder) int { return im.rank(a.id) - im.rank(b.id) })
	return have
}

// rank returns a stable pseudo-random number for this node and a peer.
func (im *Images) rank(other string) int {
	h := fnv.New32a()
	_, _ = io.WriteString(h, im.cfg.ID+" "+other)
	return int(h.Sum32() >> 1)
}

// Resolve returns the digest that a peer has for an image reference.
func (im *Images) Resolve(ctx context.Context, ref, platform string) (string, error) {
	have := im.findHolders(ctx, ref, platform)
	if len(have) == 0 {
		return "", fmt.Errorf("no other node has the image: %w", runtime.ErrNotFound)
	}
	// Peers may have different images under one tag. Choose deterministically, preferring servers.
	return slices.MinFunc(have, func(a, b holder) int {
		if a.worker != b.worker {
			return map[bool]int{true: 1, false: -1}[a.worker]
		}
		return strings.Compare(a.id, b.id)
	}).digest, nil
}

// Fetch copies an image from a peer.
func (im *Images) Fetch(ctx context.Context, ref, digest, platform string) (runtime.Image, error) {
	pinned := ref
	if !strings.Contains(ref, "@") {
		pinned += "@" + digest
	}
	errs := []error{fmt.Errorf("no other node has the image: %w", runtime.ErrNotFound)}
	for _, h := range im.findHolders(ctx, pinned, platform) {
		img, err := im.cfg.Images.Take(ctx, ref, digest, platform, h.content)
		if err == nil {
			im.cfg.Logger.Info("copied image from another node", "image", ref, "digest", digest, "from", h.name)
			return img, nil
		}
		errs[0] = nil
		errs = append(errs, fmt.Errorf("from node %s: %w", h.name, err))
	}
	return runtime.Image{}, errors.Join(errs...)
}
