package containerd

import (
	"encoding/base64"
	"fmt"
	"os"
	"testing"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"

	"github.com/gitopsd/gitopsd/fixtures/kit/image"
	"github.com/gitopsd/gitopsd/fixtures/kit/registry"
)

// A pull leaves out the blobs of layers that are already unpacked.
func TestExportFetchesMissingLayers(t *testing.T) {
	n := newNode(t)
	_, host := registry.Start(t, registry.Options{Username: "robot", Password: password})
	ref, img := n.push(host, image.Spec{Name: "team/scanned:1", Bare: true})
	n.creds.files = []string{writeFile(t, fmt.Sprintf(`{"auths":{%q:{"auth":%q}}}`, host,
		base64.StdEncoding.EncodeToString([]byte("robot:"+password))))}
	_, err := n.Ensure(n.ctx, ref, img.Digest(), "")
	n.must(err)
	ctx, store := n.in(n.ctx), n.client.ContentStore()
	root, err := n.descriptor(ctx, digest.Digest(img.Digest()))
	n.must(err)
	m, err := images.Manifest(ctx, store, root, platforms.Default())
	n.must(err)
	layer, dir := m.Layers[0].Digest, t.TempDir()
	n.must(store.Delete(ctx, layer))

	n.must(n.ExportLayout(n.ctx, ref, img.Digest(), "", dir))
	if data, err := os.ReadFile(layoutPath(dir, layer)); err != nil || digest.FromBytes(data) != layer {
		t.Errorf("the layout lacks the layer: %v", err)
	}
}
