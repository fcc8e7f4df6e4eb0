// Package buildinfo determines the version of the running program, however it was built.
package buildinfo

import (
	"regexp"
	"runtime/debug"
)

// maxLength is the longest version that nodes accept from each other in gossip.
const maxLength = 32

// timestamp matches the date in a Go pseudo-version, such as v0.0.0-20260102030405-0123456789ab.
var timestamp = regexp.MustCompile(`[-.](0\.)?\d{14}-`)

// Version returns linked, the value set with -ldflags. If that is a placeholder, as after
// `go install`, it returns the module version that the go command recorded. The result has at most
// 32 bytes.
func Version(linked string) string {
	recorded := ""
	if info, ok := debug.ReadBuildInfo(); ok {
		recorded = info.Main.Version
	}
	return choose(linked, recorded)
}

func choose(linked, recorded string) string {
	version := linked
	if isPlaceholder(linked) && !isPlaceholder(recorded) {
		version = timestamp.ReplaceAllString(recorded, "-")
	}
	return version[:min(len(version), maxLength)]
}

func isPlaceholder(version string) bool {
	switch version {
	case "", "dev", "unknown", "(devel)":
		return true
	}
	return false
}
