package volume

import (
	"os"
	"path/filepath"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// IsMade reports whether this node has created the directory of a volume, so that [Remove] deletes it.
func IsMade(root string, vol state.Volume) bool {
	_, err := os.Lstat(filepath.Join(root, madeDir, vol.Name))
	return vol.Kind != manifest.MountVolume || err == nil
}
