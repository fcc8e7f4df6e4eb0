package containerd

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/opencontainers/go-digest"
)

func TestUnsyncedLayerIsRepairedByTheNextAgent(t *testing.T) {
	n := newNode(t)
	var layer bytes.Buffer
	entries := tar.NewWriter(&layer)
	for _, name := range []string{"./emptied", "zeroed", "lost", "intact"} {
		n.must(entries.WriteHeader(&tar.Header{Name: name, Mode: 0o4755, Uid: 7, Size: 4}))
		_, err := entries.Write([]byte("text"))
		n.must(err)
	}
	n.must(entries.WriteHeader(&tar.Header{Name: "link", Typeflag: tar.TypeLink, Linkname: "emptied", Mode: 0o4755, Uid: 7}))
	n.must(entries.Close())
	h := hostile{layer: layer.Bytes(), isPlain: true}
	ref, d := h.registry(t)
	_, err := n.Ensure(n.ctx, ref, d, "")
	n.must(err)

	ctx, sn := n.in(n.ctx), n.client.SnapshotService(n.o.Snapshotter)
	chain := digest.FromBytes(layer.Bytes()).String()
	mounts, err := sn.View(ctx, viewPrefix+"test", chain, snapshots.WithLabels(map[string]string{gcRootLabel: "now"}))
	n.must(err)
	dir := mounts[0].Source
	describe := func() (all string) {
		for _, name := range []string{"emptied", "zeroed", "lost", "intact", "link"} {
			info, err := os.Lstat(filepath.Join(dir, name))
			n.must(err)
			all += describeFile(filepath.Join(dir, name), info) + "\n"
		}
		return all
	}
	want := describe()
	n.must(os.Truncate(dir+"/emptied", 0))
	n.must(os.WriteFile(dir+"/zeroed", make([]byte, 4), 0))
	n.must(os.Remove(dir + "/lost"))

	next, err := Open(n.ctx, n.o)
	n.must(err)
	defer next.Close()
	_, err = next.Ensure(n.ctx, ref, d, "")
	n.must(err)
	if got := describe(); got != want {
		t.Errorf("the layer has\n%swant\n%s", got, want)
	}
	next.syncLayers([]string{chain}, 0)
	if info, err := sn.Stat(ctx, chain); err != nil || info.Labels[syncedLabel] == "" {
		t.Errorf("after the sync, the labels are %v: %v", info.Labels, err)
	}
}
