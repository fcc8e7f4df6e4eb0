package containerd

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/archive"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

var errDamagedLayer = errors.New("a layer is damaged, and its repair failed")

// repairLayer extracts the files of an overlayfs layer again that differ from its blob. It works in place, because
// other images and the writable layers of containers are built on the snapshot.
func (r *Runtime) repairLayer(ctx context.Context, chain string, layer ocispec.Descriptor) error {
	sn := r.client.SnapshotService(r.o.Snapshotter)
	key := viewPrefix + randomID()
	mounts, err := sn.View(ctx, key, chain, snapshots.WithLabels(map[string]string{gcRootLabel: "now"}))
	if err != nil {
		return err
	}
	defer func() { _ = sn.Remove(ctx, key) }() // the next start removes what is left
	dir, _, _ := strings.Cut(overlayOption(mounts, "lowerdir"), ":")
	if dir == "" {
		dir, _ = layerTarget(mounts)
	}
	var damaged map[string]bool
	err = r.readLayer(ctx, layer, func(entries io.Reader) (err error) {
		damaged, err = findDamagedFiles(dir, tar.NewReader(entries))
		return err
	})
	if err != nil || len(damaged) == 0 {
		return err
	}
	onlyDamaged := archive.WithFilter(func(h *tar.Header) (bool, error) { return damaged[layerPath(h.Name)], nil })
	if err := r.readLayer(ctx, layer, func(entries io.Reader) error {
		_, err := archive.Apply(ctx, dir, entries, onlyDamaged)
		return err
	}); err != nil {
		return fmt.Errorf("%w: %w", errDamagedLayer, err)
	}
	r.o.Logger.Warn("repaired a damaged image layer", "layer", layer.Digest, "files", len(damaged))
	return nil
}

func (r *Runtime) readLayer(ctx context.Context, layer ocispec.Descriptor, read func(io.Reader) error) error {
	blob, _, err := r.Content(ctx, layer.Digest.String())
	if err != nil {
		return err
	}
	defer blob.Close()
	plain, err := compression.DecompressStream(bufio.NewReaderSize(blob, readAheadBlock))
	if err != nil {
		return err
	}
	defer plain.Close()
	return read(plain)
}

func layerPath(name string) string { return path.Join(".", path.Clean("/"+name)) }

// findDamagedFiles returns the files of an archive that dir lacks or has with other contents, and their hard links.
func findDamagedFiles(dir string, entries *tar.Reader) (map[string]bool, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	damaged := map[string]bool{}
	for {
		h, err := entries.Next()
		if errors.Is(err, io.EOF) {
			return damaged, nil
		} else if err != nil {
			return nil, err
		}
		name := layerPath(h.Name)
		delete(damaged, name) // the last entry of a name counts
		isDamaged := false
		switch {
		case strings.Contains("/"+name, "/.wh."): // a whiteout has no contents
		case h.Typeflag == tar.TypeLink:
			isDamaged = damaged[layerPath(h.Linkname)] || isAbsent(root, name)
		case h.Typeflag == tar.TypeReg:
			if isDamaged, err = hasOtherContents(root, name, entries); err != nil {
				return nil, err
			}
		}
		if isDamaged {
			damaged[name] = true
		}
	}
}

func isAbsent(root *os.Root, name string) bool {
	_, err := root.Lstat(name)
	return errors.Is(err, fs.ErrNotExist)
}

func hasOtherContents(root *os.Root, name string, want io.Reader) (bool, error) {
	if info, err := root.Lstat(name); err != nil || !info.Mode().IsRegular() { // a later entry may have replaced it
		return errors.Is(err, fs.ErrNotExist), nil
	}
	f, err := root.Open(name)
	if err != nil {
		return false, err
	}
	defer f.Close()
	gotSum, wantSum := crc32.NewIEEE(), crc32.NewIEEE()
	gotSize, gotErr := io.Copy(gotSum, f)
	wantSize, wantErr := io.Copy(wantSum, want)
	return gotSize != wantSize || gotSum.Sum32() != wantSum.Sum32(), errors.Join(gotErr, wantErr)
}
