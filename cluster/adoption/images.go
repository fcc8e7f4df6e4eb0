package adoption

import (
	"context"
	"encoding/json"
	"io"
	"time"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/cluster/control"
	"github.com/gitopsd/gitopsd/cluster/internal/runtime"
	"github.com/gitopsd/gitopsd/reconcile/team"
)

const pullTimeout = time.Hour

var errNodeImport = api.Deniedf("", "a node may not import images on another node")

// digestImporter is a [runtime.Images] that can store a pulled image as an imported one.
type digestImporter interface {
	ImportDigest(ctx context.Context, ref, digest, platform string) (runtime.Image, error)
}

func (h handlers) importDigest(ctx context.Context, _ api.Reader, q api.DigestImport) (api.Transfer, error) {
	importer, canImport := h.images.(digestImporter)
	stack, exists := h.View().Stacks.Get(q.Stack)
	switch {
	case api.CallerOf(ctx).Node != "":
		return nil, errNodeImport
	case !exists:
		return nil, api.NotFoundf("stack", q.Stack, control.Keys(h.View().Stacks))
	case !canImport:
		return nil, api.Conflictf("the runtime of this node cannot import an image from a registry")
	}
	return func(ctx context.Context, _ io.Reader, out io.Writer) error {
		ctx, cancel := context.WithTimeout(ctx, pullTimeout)
		defer cancel()
		ctx = runtime.PullAs(ctx, team.Scope{Source: stack.Value.Source, Stack: q.Stack})
		img, err := importer.ImportDigest(ctx, q.Image, q.Digest, q.Platform)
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
