package transfer

import (
	"context"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/api"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/reconcile/volumes/gc"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// authorize fails if the caller is a restricted or unknown node and has no task for which uses
// returns true.
func authorize(ctx context.Context, v *state.View, object string, uses func(*manifest.Service) bool) error {
	caller := api.CallerOf(ctx).Node
	if e, known := v.Nodes.Get(caller); caller == "" || (known && !e.Value.Restricted) {
		return nil
	}
	checked := map[string]bool{}
	for _, t := range v.Tasks.All() {
		if t.Value.Node != caller || checked[t.Value.Spec] {
			continue
		}
		checked[t.Value.Spec] = true
		if spec := v.Specs.Ref(t.Value.Spec); spec != nil && uses(&spec.Value.Service) {
			return nil
		}
	}
	return api.Deniedf("", "restricted worker %s has no task that uses %.200s", caller, object)
}

// grant has the files of the service that a restricted worker last fetched for. It requests them one by one, and
// reading the listings for each would take quadratic time.
type grant struct {
	mounted []string
	files   map[string]bool
}

func (f *Files) authorizeBlob(ctx context.Context, digest string) error {
	if last := f.granted.Load(); last != nil && last.files[digest] {
		hasSameMounts := func(s *manifest.Service) bool { return slices.Equal(gc.BlobsOf(s), last.mounted) }
		if authorize(ctx, f.View(), digest, hasSameMounts) == nil {
			return nil
		}
	}
	return authorize(ctx, f.View(), digest, func(s *manifest.Service) bool {
		mounted := gc.BlobsOf(s)
		if slices.Contains(mounted, digest) {
			return true
		}
		files := f.Expand(mounted)
		if files[digest] {
			f.granted.Store(&grant{mounted, files})
		}
		return files[digest]
	})
}

func (im *Images) authorizeImage(ctx context.Context, ref string) error {
	tag, _, _ := strings.Cut(ref, "@")
	return authorize(ctx, im.View(), ref, func(s *manifest.Service) bool {
		return slices.ContainsFunc(s.Containers, func(c manifest.Container) bool {
			return c.Image == ref || c.Image == tag
		})
	})
}
