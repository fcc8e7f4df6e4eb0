package containerd

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	goruntime "runtime"
	"testing"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

func fileEntry(name, text string) tar.Header {
	return tar.Header{Name: name, Typeflag: tar.TypeReg, PAXRecords: map[string]string{"TEST.content": text}}
}

// randomLayer returns an incompressible layer whose content is unique to the test and the seed.
func randomLayer(t *testing.T, seed string, size int) []byte {
	var key [32]byte
	copy(key[:], digest.FromString(t.Name()+seed).Encoded())
	data := make([]byte, size)
	rand.NewChaCha8(key).Read(data)
	return layerOf(t, fileEntry("data", string(data)))
}

// classicArchive returns an image in the layout that `docker save` wrote before Docker 25.
func classicArchive(t *testing.T, name string, layer []byte) io.Reader {
	config := fmt.Sprintf(`{"os":"linux","architecture":%q,"rootfs":{"type":"layers","diff_ids":[%q]}}`,
		goruntime.GOARCH, digest.FromBytes(layer))
	return bytes.NewReader(layerOf(t,
		fileEntry("a/layer.tar", string(layer)),
		fileEntry("c.json", config),
		fileEntry("manifest.json", fmt.Sprintf(`[{"Config":"c.json","RepoTags":[%q],"Layers":["a/layer.tar"]}]`, name))))
}

func TestLargeLayerIsImportedAndShared(t *testing.T) {
	a, b := newNode(t), newNode(t)
	for ref, archive := range map[string]io.Reader{
		"large/classic:1": classicArchive(t, "large/classic:1", randomLayer(t, "classic", 6<<20)),
		"large/oci:1":     (&hostile{layer: randomLayer(t, "oci", 6<<20)}).archive(t, "docker.io/large/oci:1"),
	} {
		_, err := a.Import(a.ctx, archive)
		a.must(err)
		img, err := a.Local(a.ctx, ref, "")
		a.must(err)
		_, err = b.Take(b.ctx, ref, img.Digest, "", a.Content)
		b.must(err)
	}
	// Both nodes use one containerd, which shares blobs between namespaces, so read each blob explicitly.
	ctx, store, large := a.in(a.ctx), a.client.ContentStore(), 0
	a.must(store.Walk(ctx, func(info content.Info) error {
		blob, size, err := a.Content(ctx, info.Digest.String())
		if errors.Is(err, fs.ErrNotExist) && info.Size <= maxDocument {
			return nil // the archive's index is unreferenced, so containerd may collect it during the walk
		}
		a.must(err)
		defer blob.Close()
		if got, err := digest.FromReader(blob); got != info.Digest || size != info.Size {
			t.Errorf("blob %s (%d bytes) was served as %s (%d bytes): %v", info.Digest, info.Size, got, size, err)
		}
		if size <= maxDocument {
			return nil
		}
		large++
		for _, claimed := range []string{"", ocispec.MediaTypeImageLayer} {
			desc := ocispec.Descriptor{Digest: info.Digest, Size: size, MediaType: claimed}
			if _, err := content.ReadBlob(ctx, store, desc); !errors.Is(err, runtime.ErrPermanent) {
				t.Errorf("reading a large blob of type %q into memory: %v", claimed, err)
			}
		}
		return nil
	}))
	if large != 2 {
		t.Errorf("found %d large layers, want 2", large)
	}
}
