package render

import (
	"fmt"

	"github.com/gitopsd/gitopsd/sync/internal/bytesize"
	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Options select what to load.
type Options struct {
	// Readers are the input formats. The first must be a [DefaultReader]. With more than one, the entries of
	// gitops.yaml accept the key format.
	Readers []Reader

	Root string // absolute directory of the tree: an immutable checkout, or a work tree
	Path string // subdirectory that holds the stacks; empty for the whole tree
	// Files, if set, are the files of the only stack, relative to Root and in merge order.
	Files []string

	Source   string            // name of the source, and of a stack at the root of the tree
	Revision manifest.Revision // its commit is GITOPS_COMMIT
	Tag      string            // GITOPS_TAG; empty unless the source follows tags
	Cluster  string            // selects the overrides under clusters: in gitops.yaml
	Vars     map[string]string // override .env and gitops.yaml
	Profiles []string          // enabled in addition to those of gitops.yaml
	// EnabledService, as STACK/SERVICE, is enabled whatever its profiles are. Cache must be nil if it is set.
	EnabledService string

	// URLs are those of the repository, and Branch is the one that the source follows. Both may be empty.
	URLs   []string
	Branch string

	// HostCluster selects the stacks instead of Cluster if it is not nil, as for a preview.
	HostCluster *string
	// AllStacks ignores the selection of stacks by cluster, for tools that work on the whole repository.
	AllStacks bool

	// Hash returns the object hash of a file, directory or link, and whether the commit has that path. A path
	// that has a hash but is not below Root was omitted from the checkout. Hash is called concurrently. It is nil
	// for a work tree, which disables the cache. The hash of a file must change with its executable bit.
	Hash  func(path string) (string, bool)
	Cache *Cache // keeps the results for the next load; may be nil

	// Omitted describes the entries of the commit that the checkout lacks, with rules that begin with
	// manifest.RuleTree. They are reported for each stack that mounts them.
	Omitted []manifest.Problem
	// Links has the targets of those omitted entries that are symbolic links, by path. Mounted directories keep them.
	Links map[string]string

	Fetcher Fetcher // downloads charts and remote bases; may be nil

	Limits Limits // zero fields have their defaults

	// Values are the cluster's stored variables, SOPS keys and deployed stacks; may be nil.
	Values *manifest.Values
	// SkipDecryption renders SOPS files without their values, for checks that have no key.
	SkipDecryption bool
	// Ignored lists the files and directories of a work tree that a commit would lack, relative to Root.
	Ignored []string
	// Settings replaces the content of gitops.yaml unless it is nil.
	Settings []byte
}

// Limits bounds the size of files, mounted directories, stacks and the tree.
type Limits = checkout.Limits

// DefaultMountedFileSize is the default size limit of a mounted repository file.
const DefaultMountedFileSize = checkout.DefaultMountedFileSize

// ParseSize reads a positive size for [Limits], such as 200MiB or 1g.
func ParseSize(text string) (int64, error) {
	size, err := bytesize.Parse(text)
	if err != nil || size <= 0 {
		return 0, fmt.Errorf("invalid size %q; use a value such as 200MiB", text)
	}
	return int64(size), nil
}
