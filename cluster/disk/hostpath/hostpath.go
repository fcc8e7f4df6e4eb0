// Package hostpath tells the host paths that hold a program's data from those that belong to the system, and looks at
// them on a node's disk.
package hostpath

import (
	"slices"
	"strings"

	"github.com/gitopsd/gitopsd/reconcile/data"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Format is the first log format in which host paths are backed up, and their loss is recorded.
const Format = 10

// IsCache reports whether a clean path is below /var/cache, where some programs keep their data.
func IsCache(name string) bool { return strings.HasPrefix(name, "/var/cache/") }

// IsUnsaved reports whether checkpoints and default backups leave out a clean path.
func IsUnsaved(name string) bool { return data.IsSystem(name) && !IsCache(name) }

// Inside returns the path of name relative to dir, if it is below dir. Both are clean.
func Inside(name, dir string) (rel string, ok bool) {
	rel, ok = strings.CutPrefix(name, strings.TrimSuffix(dir, "/")+"/")
	return rel, ok && rel != ""
}

// IsWithinAny reports whether name is one of dirs or is below one.
func IsWithinAny(name string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return manifest.IsWithin(name, dir) })
}
