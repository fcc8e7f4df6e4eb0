package volume

import (
	"net/url"
	"path"
	"path/filepath"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

const workCopiesDir = "checkouts"

// AdoptedDir is a tree in a work copy's directory whose owners, modes and directories the first copy takes over.
const AdoptedDir = "adopted"

// CarriedDir is a tree beside [AdoptedDir] whose uncommitted files move into the copy that starts next.
const CarriedDir = "carried"

// WorkCopyPath returns the directory of a work copy, relative to its [Base]. It holds the files together with the list
// of those that are committed, so that a later commit can update them after a restore or move.
func WorkCopyPath(vol state.Volume) string {
	key := struct {
		Stack  string `json:"stack"`
		Source string `json:"source"`
		IsDir  bool   `json:"dir"`
	}{IsDir: vol.Kind == manifest.VolumeWorkCopy}
	key.Stack, key.Source, _ = strings.Cut(vol.Name, "/")
	name := url.PathEscape(path.Base(path.Join("/repository", key.Source)))
	return filepath.Join(key.Stack, name[:min(len(name), 64)]+"-"+manifest.Hash(key)[:8])
}
