package render

import (
	"context"
	"io/fs"

	"github.com/gitopsd/gitopsd/sync/internal/checkout"
	"github.com/gitopsd/gitopsd/sync/internal/podpolicy"
	"github.com/gitopsd/gitopsd/sync/manifest"
)

// Tree gives a reader access to the repository. It confines paths, applies [Limits], and records each path for
// the cache. A reader must not read files in any other way.
type Tree = checkout.Tree

// Reader converts the files of one input format to stacks. Its methods are called concurrently.
//
// A reader is used only for the stacks whose entry in gitops.yaml names its format, so adding one changes no
// existing deployment. Such a stack is named after its entry or its directory. The exception is the [DefaultReader].
type Reader interface {
	// Format describes the input format.
	Format() Format

	// Detect selects the files of the stack in a directory, in the order in which they are read. It returns no
	// files if the directory has no stack. It must select broken files too. A problem fails the stack.
	Detect(dir Dir) (files []string, problem *manifest.Problem)

	// Read converts one stack. It records problems in in.Report, and sets out.Stack unless one is an error.
	// The result may depend only on in, because it is reused until something that was read from in changes.
	Read(ctx context.Context, in *Input, out *Result)
}

// DefaultReader is the first of [Options.Readers]. It reads the stacks that name no format, and those that are
// discovered without an entry in gitops.yaml.
//
// Unlike other readers, it may change the name and the files of a stack, and Read is also called if Plan.Problem
// is set. It must find the same name while the stack's files are broken, or the deployed stack would be pruned.
type DefaultReader interface {
	Reader

	// IsStackFile reports whether a file looks like one of this format, so that an unused one can be reported.
	IsStackFile(tree *Tree, file string) bool

	// DeclaredNames returns the stack name that the files declare, and another one by which an entry of
	// gitops.yaml may refer to the stack. Either may be empty.
	DeclaredNames(tree *Tree, files []string) (name, alias string)
}

// ProblemFilter is implemented by a reader whose problems can be resolved by other stacks of the source.
type ProblemFilter interface {
	// FilterProblems returns the problems that remain, given all stacks.
	FilterProblems(b *manifest.Bundle, problems []manifest.Problem) []manifest.Problem
}

// Format describes an input format.
type Format struct {
	Name  string // the value of format: in gitops.yaml
	Title string // for messages, such as Compose

	// Only a default reader needs these.
	FileNames string   // the usual names of its files, for messages
	MainFiles []string // all names that make a directory a stack, to recognize typos
}

// Dir is a directory that may hold a stack.
type Dir struct {
	Tree    *Tree // shared by all directories; read files through Tree.Fork
	Path    string
	Entries []fs.DirEntry
}

// Result is what a reader makes of one stack. Found, NamePos and Blobs are initialized before Read is called.
type Result struct {
	Found   manifest.FoundStack
	NamePos manifest.Pos // where the name comes from

	Stack        *manifest.Stack             // from [Input.NewStack]; discarded if there is an error
	Blobs        map[string]manifest.BlobRef // the files that the stack mounts, by digest
	FormerMounts []manifest.FormerMount      // mounts that earlier versions rendered differently
	EnvFiles     []string                    // the env files that image updates may edit
	Pods         *podpolicy.Stack            // nil unless it is made from Kubernetes objects

	// Includes lists the other files that are merged into the stack. They are not deployed as stacks of their own.
	Includes []string
	// Unparsed is the text of the files that could not be parsed. The paths in it count as Includes, so that the
	// parts of a broken stack do not start separately.
	Unparsed []byte
	// IsNotAStack reports that discovery was wrong about the directory. The first problem explains why.
	IsNotAStack bool
}
