package volumes

import (
	"iter"

	"github.com/gitopsd/gitopsd/reconcile/state"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// This file has the details that nodes report about written repository files, for plans and notices. What protects them
// is their volume; see workcopies.go.

// WrittenFiles says what programs on one node have written to a mounted repository path.
type WrittenFiles struct {
	Stack  string `json:"stack"`
	Source string `json:"source"` // relative to the stack's directory
	Path   string `json:"path"`   // on the node
	// Files has the sorted [WrittenFileID] of up to MaxWrittenFiles files. It is empty if all were replaced.
	Files []string `json:"files,omitempty"`
	// Edited has the first few committed files that were changed or removed.
	Edited []string `json:"edited,omitempty"`
	// Binary lists those of Files that are binary, such as databases.
	Binary []string `json:"binary,omitempty" since:"9"`
	// EditedBinary is like Edited, for binary files.
	EditedBinary []string `json:"editedBinary,omitempty" since:"9"`
	// Unshared is another mounted path of the stack that is inside Source and has writes that its tasks do not see.
	Unshared string `json:"unshared,omitempty"`
	// UnseenBy is a service whose writable mount of a directory above Source does not show the writes.
	UnseenBy string `json:"unseenBy,omitempty" since:"9"`
	// Replaced is the directory on the node with the written files that had to give way, or "".
	Replaced string `json:"replaced,omitempty"`
}

// MaxWrittenFiles limits [WrittenFiles.Files].
const MaxWrittenFiles = 200

// Written holds the records of each node, by [WrittenName].
const Written = state.Records[WrittenFiles]("written-files")

func init() { state.Declare(Written) }

// WrittenName names the record of a stack's mounted path.
func WrittenName(stack, source string) string { return stack + "/" + manifest.Hash(source)[:16] }

// WrittenFileID identifies a file by its path from the stack's directory. The name itself may be a secret, such as that
// of a session file.
func WrittenFileID(path string) string { return manifest.Hash(path)[:8] }

// WrittenTo yields the records of a stack with their nodes, or those of all stacks if stack is "".
func WrittenTo(v *state.View, stack string) iter.Seq2[string, WrittenFiles] {
	if stack != "" {
		stack += "/"
	}
	return func(yield func(string, WrittenFiles) bool) {
		for node := range v.Nodes.All() {
			for _, e := range Written.OnNode(node).Below(v, stack) {
				if !yield(node, e.Value) {
					return
				}
			}
		}
	}
}
