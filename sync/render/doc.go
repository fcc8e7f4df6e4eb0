// Package render turns a checkout into desired state: [Load] reads a tree and returns a [manifest.Bundle]. It does
// everything that does not depend on the input format, and leaves the files of each stack to a [Reader].
//
// A load has four steps:
//
//	settings  gitops.yaml is read; an error in it fails the whole revision
//	plan      the entries of gitops.yaml and discovery select the stacks, each with its format and files
//	read      each stack's reader converts its files, in parallel, unless the [Cache] has a current result
//	assemble  stacks that are part of others are dropped, and names, ports and dependencies are checked across stacks
//
// A stack with an error is left out of Bundle.Stacks but stays in Bundle.Found, so it is never pruned. It does not
// affect the other stacks.
//
// This package imports no reader. cmd/internal/formats lists the readers of the product, and fixtures/conform/reader
// has the tests that each must pass.
package render
