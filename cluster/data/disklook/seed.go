package disklook

import (
	"cmp"
	"context"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/cluster/control/feature"
	"github.com/gitopsd/gitopsd/cluster/disk/hostpath"
	"github.com/gitopsd/gitopsd/cluster/store/blob"
	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// inspectSeed looks for a committed file whose copy in a seed matches neither the next version nor an earlier one.
func inspectSeed(ctx context.Context, host feature.Host, vol state.Volume, next string) data.MountFinding {
	v, source := host.View(), strings.TrimPrefix(vol.Name, vol.Stack+"/")
	dir := host.Worker.SeedPath(v, vol.Stack, source)
	info, err := os.Stat(dir)
	if err != nil || vol.Kind != manifest.MountContent {
		return data.MountFinding{}
	}
	differences := func(digest string) ([]blob.Edit, error) {
		_, err := host.Worker.ContentPath(ctx, manifest.Mount{Digest: digest, Dir: info.IsDir()}) // fetches it
		edits, compareErr := host.Blobs.Edits(dir, digest, info.IsDir())
		return edits, cmp.Or(err, compareErr)
	}
	edited, err := differences(next)
	if err != nil {
		return data.MountFinding{}
	}
	edited = slices.DeleteFunc(edited, func(e blob.Edit) bool {
		return e.Digest == "" || hostpath.IsMissing(filepath.Join(dir, e.Path))
	})
	for _, digest := range data.SeedVersions(v, vol.Stack, source) {
		if len(edited) == 0 {
			break
		}
		if others, err := differences(digest); err == nil {
			edited = slices.DeleteFunc(edited, func(e blob.Edit) bool {
				return !slices.ContainsFunc(others, func(other blob.Edit) bool { return other.Path == e.Path })
			})
		}
	}
	if len(edited) > 0 {
		return data.MountFinding{NewerFile: path.Join(source, edited[0].Path)}
	}
	return data.MountFinding{KeepsFiles: true}
}
