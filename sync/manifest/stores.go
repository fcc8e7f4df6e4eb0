package manifest

import (
	"regexp"
	"slices"
	"strings"
)

// StoreRead is a stack's reference to one path of a secret store.
type StoreRead struct {
	Stack string `json:"stack"`
	Store string `json:"store"`
	Path  string `json:"path"`
	Pos   Pos    `json:"-"`
}

// Origin returns the [VariableSet.From] of the values that were read.
func (r StoreRead) Origin() string { return r.Store + ":" + r.Path }

// RuleStoreUnread is the rule of a reference whose values the cluster does not have.
const RuleStoreUnread = "store-unread"

// StorePathSyntax describes what [IsStorePath] accepts.
const StorePathSyntax = "up to 256 letters, digits and _ . @ = + - in segments that are separated by /"

var storeSegment = regexp.MustCompile(`^[\w.@=+][\w.@=+-]*$`)

// IsStorePath reports whether a path has only one spelling, and is safe in a URL and as an argument.
func IsStorePath(path string) bool {
	return len(path) <= 256 && !slices.ContainsFunc(strings.Split(path, "/"), func(segment string) bool {
		return !storeSegment.MatchString(segment) || strings.Trim(segment, ".") == ""
	})
}

// IdentityDir is the directory in a container that holds its identity tokens.
const IdentityDir = "/run/identity"

// IdentityToken requests a signed token that names the task.
type IdentityToken struct {
	Name     string   `json:"name"` // of the file in IdentityDir
	Audience string   `json:"audience"`
	TTL      Duration `json:"ttl"`
}
