package containerd

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	diffapi "github.com/containerd/containerd/api/services/diff/v1"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/diff"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/archive"
	"github.com/klauspost/pgzip"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc"

	"github.com/gitopsd/gitopsd/cluster/internal/durable"
)

const (
	// Decompression runs this far ahead of the extraction, on another CPU.
	readAheadBlock, readAheadBlocks = 256 << 10, 4
	// maxEntryMemory bounds the bytes that extraction keeps about the entries of one layer: about 70,000 files.
	maxEntryMemory = 16 << 20
)

var errTooManyEntries = errors.New("the layer has too many entries")

// unpacker extracts gzip layers for overlayfs in this process, with containerd's library. The daemon of version 1.6
// takes about twice as long, because it was built with slower gzip and SHA-256 code and uses one CPU for a layer.
// Everything else is left to the daemon. The caller of Apply compares the returned digest with the image's.
type unpacker struct {
	client.DiffService
	runtime *Runtime
}

func (u *unpacker) connect(r *Runtime) {
	daemon := diffapi.NewDiffClient(r.client.Conn().(grpc.ClientConnInterface))
	u.DiffService, u.runtime = client.NewDiffServiceFromClient(daemon), r
}

func (u *unpacker) Apply(ctx context.Context, layer ocispec.Descriptor, mounts []mount.Mount, opts ...diff.ApplyOpt,
) (ocispec.Descriptor, error) {
	applied, err := u.extract(ctx, layer, mounts, opts...)
	if err != nil {
		return applied, err
	}
	u.runtime.trust.unpacked.Store(applied.Digest, true)
	if u.runtime.o.Snapshotter != "overlayfs" { // only its layers can be repaired later
		err = u.runtime.withMounted(mounts, durable.SyncFileSystem)
	}
	return applied, err
}

func (u *unpacker) extract(ctx context.Context, layer ocispec.Descriptor, mounts []mount.Mount, opts ...diff.ApplyOpt,
) (ocispec.Descriptor, error) {
	dir, applyOpts := layerTarget(mounts)
	isGzip := layer.MediaType == ocispec.MediaTypeImageLayerGzip || layer.MediaType == images.MediaTypeDockerSchema2LayerGzip
	if !isGzip || dir == "" || u.runtime.o.Snapshotter != "overlayfs" || u.runtime.host.userNS || !hasUsualUmask() {
		return u.DiffService.Apply(ctx, layer, mounts, opts...)
	}
	blob, _, err := u.runtime.Content(ctx, layer.Digest.String())
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	defer blob.Close()
	applied, err := extractGzip(ctx, blob, dir, applyOpts)
	if err == nil || ctx.Err() != nil || diskFull(err, "") != nil {
		return applied, err
	}
	// The daemon has the last word on a layer that is unusual, such as one with another compression than it declares.
	u.runtime.o.Logger.Debug("leaving a layer to containerd", "layer", layer.Digest, "reason", err)
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		removeErr := os.RemoveAll(filepath.Join(dir, e.Name()))
		err = errors.Join(err, removeErr)
	}
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	return u.DiffService.Apply(ctx, layer, mounts, opts...)
}

// layerTarget returns the directory that holds the files of an overlayfs snapshot, or "", and how to write to it.
func layerTarget(mounts []mount.Mount) (dir string, opts []archive.ApplyOpt) {
	if len(mounts) != 1 {
		return "", nil
	}
	if mounts[0].Type == "bind" { // the lowest layer
		return mounts[0].Source, nil
	}
	return overlayOption(mounts, "upperdir"), []archive.ApplyOpt{
		archive.WithConvertWhiteout(archive.OverlayConvertWhiteout),
		archive.WithParents(strings.Split(overlayOption(mounts, "lowerdir"), ":")),
	}
}

// overlayOption returns the value of an option if mounts is one overlay, and "" otherwise.
func overlayOption(mounts []mount.Mount, name string) string {
	if len(mounts) == 1 && mounts[0].Type == "overlay" {
		for _, option := range mounts[0].Options {
			if value, ok := strings.CutPrefix(option, name+"="); ok {
				return value
			}
		}
	}
	return ""
}

var usualUmask = regexp.MustCompile(`(?m)^Umask:\s+00[02][02]$`)

// hasUsualUmask reports whether directories that a layer only implies get mode 0755.
func hasUsualUmask() bool {
	status, _ := os.ReadFile("/proc/self/status") // nothing matches after an error
	return usualUmask.Match(status)
}

func extractGzip(ctx context.Context, blob io.Reader, dir string, opts []archive.ApplyOpt) (ocispec.Descriptor, error) {
	plain, err := pgzip.NewReaderN(bufio.NewReaderSize(blob, readAheadBlock), readAheadBlock, readAheadBlocks)
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	defer plain.Close()
	memory := 0
	bounded := archive.WithFilter(func(h *tar.Header) (bool, error) {
		memory += len(dir) + len(h.Name) + 64
		if h.Typeflag == tar.TypeDir { // its header is kept, too
			memory += 256 + len(h.Name) + len(h.Linkname)
			for key, value := range h.PAXRecords {
				memory += 64 + len(key) + len(value)
			}
		}
		if memory > maxEntryMemory {
			return false, errTooManyEntries
		}
		return true, nil
	})
	hash := digest.Canonical.Digester()
	stream := &layerStream{ctx: ctx, from: io.TeeReader(plain, hash.Hash())}
	if _, err = archive.Apply(ctx, dir, stream, append(slices.Clip(opts), bounded)...); err == nil {
		_, err = io.Copy(io.Discard, stream) // the digest covers the padding after the last entry
	}
	return ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Size: stream.size, Digest: hash.Digest()}, err
}

// layerStream counts the bytes of a layer, and ends with its context.
type layerStream struct {
	ctx  context.Context
	from io.Reader
	size int64
}

func (s *layerStream) Read(p []byte) (int, error) {
	if err := s.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := s.from.Read(p)
	s.size += int64(n)
	return n, err
}
