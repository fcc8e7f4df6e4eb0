package manifest

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
)

// Bundle is one rendered revision of a source.
type Bundle struct {
	Source   string    `json:"source"`
	Revision Revision  `json:"revision"`
	Stacks   []Stack   `json:"stacks,omitempty"`   // sorted by name; omits stacks with an error in Problems
	Problems []Problem `json:"problems,omitempty"` // sorted by file and line
	// Found lists every stack of the revision, including broken ones, which must not be taken as removed.
	Found []FoundStack `json:"found,omitempty"`
	// Settings are the source-wide settings of gitops.yaml.
	Settings Settings `json:"settings,omitzero"`
	// SourceSettings has, as canonical JSON, the keys of gitops.yaml that act through no stack. Plans compare it. It is
	// nil if they are unknown.
	SourceSettings json.RawMessage `json:"-"`
	// Automation holds the rules for writing back to Git.
	Automation Automation `json:"-"`
	// StoreReads lists the references to secret stores, including those of broken stacks.
	StoreReads []StoreRead `json:"-"`
	// Encrypted lists, by stack, the files that are or must again be encrypted with SOPS.
	Encrypted map[string][]string `json:"-"`
	// Pods describes the services that were made from Kubernetes objects, by STACK/SERVICE.
	Pods map[string]Pod `json:"-"`
	// Incomplete is set if a stack failed for a reason that may pass, such as a download.
	Incomplete bool `json:"-"`
	// Blobs locates each file that the stacks mount, by digest. It is not part of any hash.
	Blobs map[string]BlobRef `json:"-"`
	// Buildable lists the images to render again as [Values.Unpullable] if they cannot be pulled.
	Buildable []Buildable `json:"buildable,omitempty"`
	// FormerMounts holds, by stack, the mounts that an earlier version rendered differently.
	FormerMounts map[string][]FormerMount `json:"formerMounts,omitempty"`
	// Policy is the encoded policy of a revision that has one instead of stacks.
	Policy json.RawMessage `json:"policy,omitempty"`
	// EmptiesPolicy is set if that policy is empty, and the one that its source had before is not.
	EmptiesPolicy bool `json:"-"`
}

// FoundStack names a stack of the revision and its directory.
type FoundStack struct {
	Name string `json:"name"`
	Dir  string `json:"dir"` // relative to the repository, "." for its root
	// Files are the Compose files that were merged, in order, relative to the repository.
	Files []string `json:"files,omitempty"`
	// Node is the name of the node for which it is listed, or empty.
	Node string `json:"node,omitempty"`
	// Lacks lists the inputs that the reader found missing. They are not part of the stack's hash.
	Lacks []MissingInput `json:"lacks,omitempty"`
	// Filled lists the data paths that services of disabled profiles write.
	Filled []string `json:"filled,omitempty"`
	// UsesCommit is set if a variable such as GITOPS_COMMIT changes how it renders.
	UsesCommit bool `json:"-"`
	// TaggedImages lists the images whose name has GITOPS_TAG.
	TaggedImages []string `json:"-"`
}

// BlobRef locates the bytes of a blob: in a file of the checkout, or in Data.
type BlobRef struct {
	Path string // relative to the checkout's root
	Data []byte // for content that no single file holds: inline configs and directory listings
	Size int64  // bytes
}

// Revision is one commit of a source.
type Revision struct {
	Ref    string `json:"ref,omitempty"`    // branch or tag, without refs/heads/
	Commit string `json:"commit,omitempty"` // full hex ID
}

// String formats a revision for users, with the first 8 digits of the commit: main@sha1:2f6c0d1b.
func (r Revision) String() string {
	if r.Commit == "" {
		return "none"
	}
	kind := "sha1"
	if len(r.Commit) > 40 {
		kind = "sha256"
	}
	short := r.Commit[:min(8, len(r.Commit))]
	if r.Ref == "" {
		return kind + ":" + short
	}
	return r.Ref + "@" + kind + ":" + short
}

var versionRef = regexp.MustCompile(`^(v\d|\d+\.\d)`)

// Version returns the ref if it is named like the tag of a release, as all those of a range are, or "".
func (r Revision) Version() string {
	if !versionRef.MatchString(r.Ref) {
		return ""
	}
	return r.Ref
}

// Short formats a revision for tables and titles: 2f6c0d1b, or v1.2.0@2f6c0d1b, because a tag can move.
func (r Revision) Short() string {
	return strings.Trim(fmt.Sprintf("%s@%.8s", r.Version(), r.Commit), "@")
}

// HasName reports whether a name is the start of the commit, the version, or both as in [Revision.Short].
func (r Revision) HasName(name string) bool {
	if version, commit, hasBoth := strings.Cut(name, "@"); hasBoth {
		return version == r.Ref && strings.HasPrefix(r.Commit, commit)
	}
	return strings.HasPrefix(r.Commit, name) || name == r.Version()
}

// Settings are the settings of gitops.yaml for the whole source.
type Settings struct {
	PruneOff bool `json:"pruneOff,omitzero"` // keep what is removed from Git
	// PruneBudget is the percentage of a source's stacks, services or volumes that one revision may remove without
	// approval. 0 means the default of 50.
	PruneBudget int `json:"pruneBudget,omitzero"`
	// PruneVolumes makes pruning delete volumes too, unless the stack has its own setting.
	PruneVolumes bool `json:"pruneVolumes,omitzero"`
	// ChangeBudget is the percentage of a source's services that one revision may change without approval. 0 means all.
	ChangeBudget int `json:"changeBudget,omitzero"`
}
