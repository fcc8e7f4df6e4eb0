// Command gitops-init is the part of gitops-keeper that runs inside containers, for `init: true`,
// `stdin_open: true` and health checks.
//
// That part must be statically linked, because an image may have no C library. A plain `go install`
// links gitops-keeper dynamically, as it imports package net. This program imports nothing that uses
// cgo, so the agent mounts it instead. Release builds are static and do not include it.
package main

import (
	"os"

	"github.com/gitopsd/gitopsd/cmd/gitops-keeper/sidecar"
)

func main() {
	sidecar.Dispatch()
	_, _ = os.Stderr.WriteString("usage: gitops-init init|exec [-stdin] -- COMMAND...\n")
	os.Exit(2)
}
