package runtime

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/sync/manifest"
)

// ScratchUser runs a program without an image, unless its container names another. It is nobody.
const ScratchUser = "65534:65534"

// scratchRoot is the root of a program without an image. Its links lead into the host's /usr, if that is mounted. The
// leader pins the image's digest, so a change here needs a new image name.
var scratchRoot = []archiveEntry{
	{name: "etc/", mode: 0o755},
	{name: "etc/passwd", mode: 0o644, data: "root:x:0:0::/tmp:/bin/sh\nnobody:x:65534:65534::/tmp:/bin/sh\n"},
	{name: "etc/group", mode: 0o644, data: "root:x:0:\nnogroup:x:65534:\nnobody:x:65534:\n"},
	{name: "tmp/", mode: 0o1777},
	{name: "usr/", mode: 0o755},
	{name: "bin", link: "usr/bin"},
	{name: "sbin", link: "usr/sbin"},
	{name: "lib", link: "usr/lib"},
	{name: "lib64", link: "usr/lib64"},
}

type archiveEntry struct {
	name, data, link string
	mode             int64
}

func writeArchive(entries []archiveEntry) string {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, e := range entries { // a buffer cannot fail
		header := &tar.Header{Name: e.name, Mode: e.mode, Size: int64(len(e.data)), Linkname: e.link}
		if e.link != "" {
			header.Typeflag = tar.TypeSymlink
		}
		_ = w.WriteHeader(header)
		_, _ = io.WriteString(w, e.data)
	}
	_ = w.Close()
	return out.String()
}

// scratchArchive returns the image as an OCI layout. It has every platform, so that all nodes agree on its digest.
func scratchArchive() io.Reader {
	files := []archiveEntry{{name: "oci-layout", data: `{"imageLayoutVersion":"1.0.0"}`}}
	blob := func(kind, data, more string) string {
		sum := sha256.Sum256([]byte(data))
		files = append(files, archiveEntry{name: fmt.Sprintf("blobs/sha256/%x", sum), data: data})
		return fmt.Sprintf(`{"mediaType":"application/vnd.oci.image.%s","digest":"sha256:%x","size":%d%s}`, kind, sum, len(data), more)
	}
	root := writeArchive(scratchRoot)
	layer := blob("layer.v1.tar", root, "")
	var images []string
	for _, arch := range []string{"amd64", "arm64", "arm", "riscv64"} {
		platform := fmt.Sprintf(`"architecture":%q,"os":"linux"`, arch)
		config := blob("config.v1+json", fmt.Sprintf(`{%s,"config":{"User":"`+ScratchUser+`","WorkingDir":"/",`+
			`"Env":["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"]},`+
			`"rootfs":{"type":"layers","diff_ids":["sha256:%x"]}}`, platform, sha256.Sum256([]byte(root))), "")
		images = append(images, blob("manifest.v1+json", `{"schemaVersion":2,"config":`+config+`,"layers":[`+layer+`]}`,
			`,"platform":{`+platform+`}`))
	}
	index := func(list ...string) string {
		return `{"schemaVersion":2,"manifests":[` + strings.Join(list, ",") + `]}`
	}
	top := blob("index.v1+json", index(images...), `,"annotations":{"io.containerd.image.name":"`+manifest.ScratchImage+`"}`)
	return strings.NewReader(writeArchive(append(files, archiveEntry{name: "index.json", data: index(top)})))
}

var generatingScratch sync.Mutex

// ScratchImage returns the image for [manifest.ScratchImage], and generates it if the node lacks it.
func ScratchImage(ctx context.Context, images Images) (Image, error) {
	generatingScratch.Lock()
	defer generatingScratch.Unlock()
	if img, err := images.Local(ctx, manifest.ScratchImage, ""); err == nil {
		return img, nil
	}
	if _, err := images.Import(ctx, scratchArchive()); err != nil {
		return Image{}, err
	}
	return images.Local(ctx, manifest.ScratchImage, "")
}
