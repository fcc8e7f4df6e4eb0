package adoption

import (
	"context"
	"encoding/json"
	"io"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/runtime"
	"github.com/gitopsd/gitopsd/reconcile/placement/team"
)

const pullTimeout = time.Hour

// Images are the node's images, which adoption imports and ejection exports.
type Images interface {
	runtime.Images
	// ImportDigest pulls an image, and stores it as an imported one.
	ImportDigest(ctx context.Context, ref, digest, platform string) (runtime.Image, error)
	// MarkPulled records that Docker had pulled an imported tag.
	MarkPulled(ctx context.Context, ref string) error
	// ExportLayout writes an image to dir as an OCI layout.
	ExportLayout(ctx context.Context, ref, digest, platform, dir string) error
}

var errNodeImport = api.Deniedf("", "a node may not import images on another node")

func (h handlers) importDigest(ctx context.Context, _ api.Reader, q api.DigestImport) (api.Transfer, error) {
	stack, exists := h.View().Stacks.Get(q.Stack)
	switch {
	case api.CallerOf(ctx).Node != "":
		return nil, errNodeImport
	case !exists:
		return nil, api.NotFoundf("stack", q.Stack, h.View().Stacks.Keys())
	}
	return func(ctx context.Context, _ io.Reader, out io.Writer) error {
		ctx, cancel := context.WithTimeout(ctx, pullTimeout)
		defer cancel()
		ctx = runtime.PullAs(ctx, team.Scope{Source: stack.Value.Source, Stack: q.Stack})
		img, err := h.images.ImportDigest(ctx, q.Image, q.Digest, q.Platform)
		if err != nil {
			return err
		}
		h.Logger.Info("imported an image by digest", "image", q.Image, "digest", q.Digest, "actor", api.CallerOf(ctx).Name)
		c := img.Config
		return json.NewEncoder(out).Encode(api.ImageDefaults{
			User: c.User, WorkingDir: c.WorkingDir, Entrypoint: c.Entrypoint, Cmd: c.Cmd, Env: c.Env,
		})
	}, nil
}

func (h handlers) importImages(ctx context.Context, _ api.Reader, _ struct{}) (api.Transfer, error) {
	if api.CallerOf(ctx).Node != "" {
		return nil, errNodeImport
	}
	return func(ctx context.Context, in io.Reader, _ io.Writer) error {
		refs, err := h.images.Import(ctx, in)
		if err == nil {
			h.Logger.Info("imported images", "images", refs, "actor", api.CallerOf(ctx).Name)
			_, err = io.Copy(io.Discard, in)
		}
		return err
	}, nil
}

func (h handlers) markPulled(ctx context.Context, _ api.Reader, q api.PulledImage) (struct{}, error) {
	if api.CallerOf(ctx).Node != "" {
		return struct{}{}, errNodeImport
	}
	return struct{}{}, h.images.MarkPulled(ctx, q.Image)
}
