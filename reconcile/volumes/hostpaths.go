package volumes

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// IsCachePath reports whether a clean path is below /var/cache, where some programs keep their data.
func IsCachePath(name string) bool { return strings.HasPrefix(name, "/var/cache/") }

// IsUnsavedPath reports whether checkpoints and default backups leave out a clean path.
func IsUnsavedPath(name string) bool { return data.IsSystem(name) && !IsCachePath(name) }

// PathInside returns the path of name relative to dir, if it is below dir. Both are clean.
func PathInside(name, dir string) (rel string, ok bool) {
	rel, ok = strings.CutPrefix(name, strings.TrimSuffix(dir, "/")+"/")
	return rel, ok && rel != ""
}

// IsWithinAny reports whether name is one of dirs or is below one.
func IsWithinAny(name string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return manifest.IsWithin(name, dir) })
}
