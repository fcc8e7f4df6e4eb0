package containerd

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/diff"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"
)

// watchedDaemon counts the layers that containerd itself unpacks.
type watchedDaemon struct {
	client.DiffService
	before func()
	layers atomic.Int32
}

func (d *watchedDaemon) Apply(ctx context.Context, layer ocispec.Descriptor, mounts []mount.Mount, opts ...diff.ApplyOpt,
) (ocispec.Descriptor, error) {
	d.layers.Add(1)
	d.before()
	return d.DiffService.Apply(ctx, layer, mounts, opts...)
}

func (n *node) watchDaemon() *watchedDaemon {
	u := n.client.DiffService().(*unpacker)
	d := &watchedDaemon{DiffService: u.DiffService, before: func() {}}
	u.DiffService = d
	return d
}

// unpackWith applies the layers in order, and describes the files of each snapshot.
func (n *node) unpackWith(applier diff.Applier, layers ...[]byte) map[string]string {
	ctx, done, err := n.client.WithLease(n.in(n.ctx))
	n.must(err)
	defer n.release(ctx, done)
	sn, parent, files := n.client.SnapshotService(n.o.Snapshotter), "", map[string]string{}
	for i, layer := range layers {
		var zipped bytes.Buffer
		member(&zipped, layer)
		desc := ocispec.Descriptor{
			MediaType: ocispec.MediaTypeImageLayerGzip, Digest: digest.FromBytes(zipped.Bytes()), Size: int64(zipped.Len()),
		}
		n.must(content.WriteBlob(ctx, n.client.ContentStore(), randomID(), &zipped, desc))
		key := randomID()
		mounts, err := sn.Prepare(ctx, key+"-active", parent)
		n.must(err)
		applied, err := applier.Apply(ctx, desc, mounts)
		n.must(err)
		if applied.Digest != digest.FromBytes(layer) || applied.Size != int64(len(layer)) {
			n.t.Errorf("layer %d has digest %s and %d bytes", i, applied.Digest, applied.Size)
		}
		dir, _ := layerTarget(mounts)
		n.must(filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			if err == nil {
				files[fmt.Sprint(i, strings.TrimPrefix(path, dir))] = describeFile(path, info)
			}
			return err
		}))
		n.must(sn.Commit(ctx, key, key+"-active"))
		parent = key
	}
	return files
}

func describeFile(path string, info fs.FileInfo) string {
	stat, attrs := info.Sys().(*syscall.Stat_t), make([]byte, 256)
	size, _ := unix.Llistxattr(path, attrs)
	text, _ := os.Readlink(path)
	if info.Mode().IsRegular() {
		data, _ := os.ReadFile(path)
		text = fmt.Sprint(string(data), info.ModTime())
	}
	return fmt.Sprintf("%s %d:%d %d %d %q %q", info.Mode(), stat.Uid, stat.Gid, stat.Nlink, stat.Rdev, attrs[:max(size, 0)], text)
}

func TestLayersUnpackAsInTheDaemon(t *testing.T) {
	n := newNode(t)
	daemon := n.watchDaemon()
	layers := [][]byte{layerOf(t,
		tar.Header{Name: "home/", Typeflag: tar.TypeDir, Mode: 0o2750, Uid: 7, Gid: 8, PAXRecords: map[string]string{"SCHILY.xattr.user.a": "b"}},
		tar.Header{Name: "home/su", Typeflag: tar.TypeReg, Mode: 0o4777, Uid: 7},
		tar.Header{Name: "home/hard", Typeflag: tar.TypeLink, Linkname: "home/su"},
		tar.Header{Name: "implied/by/file", Typeflag: tar.TypeReg},
		tar.Header{Name: "removed", Typeflag: tar.TypeSymlink, Linkname: "/home"},
		tar.Header{Name: "pipe", Typeflag: tar.TypeFifo, Mode: 0o666},
	), layerOf(t,
		tar.Header{Name: ".wh.removed", Typeflag: tar.TypeReg},
		tar.Header{Name: "implied/.wh..wh..opq", Typeflag: tar.TypeReg},
		tar.Header{Name: "home/inherits", Typeflag: tar.TypeReg},
	)}
	want := n.unpackWith(daemon.DiffService, layers...)
	if got := n.unpackWith(n.client.DiffService(), layers...); !maps.Equal(got, want) || len(got) != 14 {
		t.Errorf("got %d files:\n%q\nwant\n%q", len(got), got, want)
	}
	if count := daemon.layers.Load(); count != 0 {
		t.Errorf("the daemon unpacked %d layers", count)
	}

	// A layer whose entries need too much memory is left to the daemon, which starts with an empty directory.
	entries := []tar.Header{{Name: ".wh.pipe", Typeflag: tar.TypeReg}}
	for range maxEntryMemory>>19 + 1 {
		entries = append(entries, tar.Header{Name: "big/", Typeflag: tar.TypeDir, PAXRecords: map[string]string{"TEST.big": strings.Repeat("x", 1<<19)}})
	}
	layers = append(layers, layerOf(t, entries...))
	want = n.unpackWith(daemon.DiffService, layers...)
	if got := n.unpackWith(n.client.DiffService(), layers...); !maps.Equal(got, want) || daemon.layers.Load() != 1 {
		t.Errorf("the daemon unpacked %d layers; got\n%q\nwant\n%q", daemon.layers.Load(), got, want)
	}
}

func TestSharedLayerIsUnpackedOnce(t *testing.T) {
	n := newNode(t)
	daemon := n.watchDaemon()
	var refs, digests []string
	var blobs []digest.Digest
	for i := range n.o.Pulls {
		h := hostile{layer: layerOf(t, tar.Header{Name: "shared", Typeflag: tar.TypeReg}), config: i, isPlain: true}
		ref, d := h.registry(t)
		refs, digests = append(refs, ref), append(digests, d)
		for blob := range h.blobs {
			blobs = append(blobs, blob)
		}
	}
	daemon.before = func() {
		for _, blob := range blobs {
			n.until("every pull to reach its layer", func() bool {
				_, err := n.client.ContentStore().Info(n.in(n.ctx), blob)
				return err == nil
			})
		}
	}
	n.all(len(refs), func(i int) error {
		_, err := n.Ensure(n.ctx, refs[i], digests[i], "")
		return err
	})
	if count := daemon.layers.Load(); count != 1 {
		t.Errorf("the layer was unpacked %d times", count)
	}
}

func TestPullRemovesLeftoversOfACrashedOne(t *testing.T) {
	n := newNode(t)
	ctx, held, snapshots := n.in(n.ctx), n.client.LeasesService(), n.client.SnapshotService(n.o.Snapshotter)
	const partial = "extract-partial"
	n.watchDaemon().before = func() { // leave what this pull would leave if the agent were killed now
		running, err := held.List(ctx)
		if err != nil || len(running) != 1 {
			t.Errorf("leases during the pull: %v, %v", running, err)
			return
		}
		crashed, err := held.Create(ctx, leases.WithID("crashed"), leases.WithLabels(running[0].Labels))
		if err == nil {
			_, err = snapshots.Prepare(leases.WithLease(ctx, crashed.ID), partial, "")
		}
		if err == nil {
			_, err = held.Create(ctx, leases.WithID("other"))
		}
		if err != nil {
			t.Error(err)
		}
	}
	h := hostile{layer: layerOf(t, tar.Header{Name: "file", Typeflag: tar.TypeReg}), isPlain: true}
	ref, d := h.registry(t)
	if _, err := n.Ensure(n.ctx, ref, d, ""); err != nil {
		t.Fatal(err)
	}
	if left, err := held.List(ctx); err != nil || len(left) != 1 || left[0].ID != "other" {
		t.Errorf("leases after the pull: %v, %v", left, err)
	}
	if _, err := snapshots.Stat(ctx, partial); !errdefs.IsNotFound(err) {
		t.Errorf("the partly unpacked layer remains: %v", err)
	}
}
