package containerd

import (
	"context"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/distribution/reference"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// ImportDigest is like [Runtime.Ensure], and marks the tag of ref as imported. Tasks then get this image, whatever
// the tag names in the registry. A reference with a digest is only pulled.
func (r *Runtime) ImportDigest(ctx context.Context, ref, dgst, platform string) (runtime.Image, error) {
	n, err := named(ref)
	if err != nil {
		return runtime.Image{}, err
	}
	img, err := r.Ensure(ctx, ref, dgst, platform)
	if _, isTagged := n.(reference.Tagged); err != nil || !isTagged {
		return img, err
	}
	return img, r.markImported(ctx, n)
}

func (r *Runtime) markImported(ctx context.Context, n reference.Named) error {
	mark := images.Image{Name: n.String(), Labels: map[string]string{importedLabel: "true"}}
	_, err := r.client.ImageService().Update(r.in(ctx), mark, "labels."+importedLabel)
	return wrap(err, "record image %s", n)
}
