// Package compose reads Compose files. Its [Reader] is the default reader of [render.Load], and [Load] is a shortcut
// for a tree that has no other format.
//
// A stack is read in four steps:
//
//	configure  .env and stored variables determine the stack's name, files and variables (project.go)
//	scan       each file is parsed, measured and checked against the schema, and its paths are confined (scan*.go)
//	merge      compose-go merges the files; each key is supported, ignored with a notice, or refused (support.go)
//	convert    the project becomes a [manifest.Stack], with the position of each field (convert.go)
//
// compose-go is a parser and not a sandbox: it reads any path that a file names, and has no size limits. The scan
// therefore resolves each path through its symbolic links first, and measures what the stack expands to
// (budget.go). Nothing is read from the environment of the process. No type of compose-go leaves this package.
//
// The package also has two tools for Compose files: [Editor] changes single values, and [Propose] groups files into
// stacks.
package compose
