package containerd

import (
	"bytes"
	"context"
	"encoding/json"
	"testing"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

type memoryDocuments map[digest.Digest][]byte

func (m memoryDocuments) ReaderAt(_ context.Context, desc ocispec.Descriptor) (content.ReaderAt, error) {
	return document{bytes.NewReader(m[desc.Digest])}, nil
}

func (m memoryDocuments) add(t *testing.T, mediaType string, value any) ocispec.Descriptor {
	raw, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	m[digest.FromBytes(raw)] = raw
	return ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(raw), Size: int64(len(raw))}
}

func TestVersionOfAnImage(t *testing.T) {
	for _, c := range []struct{ annotation, label, name, want string }{
		{annotation: "8.2.1", want: "8.2.1"},
		{annotation: "8.2.1", label: "12", want: "8.2.1"},
		{label: "2.5.0", want: "2.5.0"},
		{label: "24.04", name: "ubuntu"},
		{label: "2.5.0", name: "ubuntu", want: "2.5.0"},
	} {
		documents := memoryDocuments{}
		config := documents.add(t, ocispec.MediaTypeImageConfig, ocispec.Image{
			Config: ocispec.ImageConfig{Labels: map[string]string{ocispec.AnnotationVersion: c.label, ocispec.AnnotationRefName: c.name}},
			RootFS: ocispec.RootFS{DiffIDs: []digest.Digest{digest.FromString("layer")}},
		})
		desc := documents.add(t, ocispec.MediaTypeImageManifest, ocispec.Manifest{
			Config: config, Annotations: map[string]string{ocispec.AnnotationVersion: c.annotation},
		})
		file, _, err := readConfig(t.Context(), documents, desc, platforms.All)
		if err != nil {
			t.Fatal(err)
		}
		if got := file.facts().Version; got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
