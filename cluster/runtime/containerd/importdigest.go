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
	return img, r.markImported(ctx, n, "true")
}

// pulledByDocker is the value of importedLabel for [runtime.Image.WasPulled].
const pulledByDocker = "pulled"

// MarkPulled records that Docker had pulled an imported tag.
func (r *Runtime) MarkPulled(ctx context.Context, ref string) error {
	n, err := named(ref)
	if err != nil {
		return err
	}
	return r.markImported(ctx, n, pulledByDocker)
}

func (r *Runtime) markImported(ctx context.Context, n reference.Named, origin string) error {
	mark := images.Image{Name: n.String(), Labels: map[string]string{importedLabel: origin}}
	_, err := r.client.ImageService().Update(r.in(ctx), mark, "labels."+importedLabel)
	return wrap(err, "record image %s", n)
}
