// Command gitops-render runs Helm, Kustomize and HCL for gitopsd and gitopsctl. It is not meant to be run by hand.
//
// It reads one request from stdin and writes the result to stdout, both as JSON. Kustomize asks for each file in the
// same way. Before it reads anything, the program gives up root, files and the network; see confine.
//
// It is a module of its own, so that the other programs do not depend on Kubernetes' libraries.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"
	_ "time/tzdata" // templates can name time zones, and no file can be opened
)

const maxMemory = 768 << 20

func main() {
	if len(os.Args) > 1 {
		fail("it takes no arguments; gitopsd and gitopsctl run it for charts, overlays and Nomad jobs")
	}
	if err := confine(); err != nil {
		fail("enter the sandbox: %v", err)
	}
	go watchMemory()
	parent := conversation{json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)}
	var req request
	if err := parent.in.Decode(&req); err != nil {
		fail("read the request: %v", err)
	}
	if req.Version != protocolVersion {
		fail("it is of another version than its caller; upgrade both")
	}
	var res response
	var err error
	switch {
	case req.Helm != nil:
		res, err = renderChart(req.Helm)
	case req.Substitute != nil:
		res = substituteAll(req.Substitute)
	case req.HCL != nil:
		res = evaluateJob(parent, req.HCL)
	default:
		res, err = buildOverlay(parent, req.Overlay)
	}
	if err != nil {
		res = response{Error: err.Error()}
	}
	if sealed, ok := errors.AsType[*sealedError](err); ok {
		res.Deciding = sealed.tokens
	}
	if err := parent.out.Encode(res); err != nil {
		fail("write the result: %v", err)
	}
}

func fail(format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
	os.Exit(1)
}

// watchMemory ends the program at its limit. The kernel's higher limit stops allocations that are too quick for it.
func watchMemory() {
	debug.SetMemoryLimit(maxMemory / 2)
	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	for range time.Tick(20 * time.Millisecond) {
		if metrics.Read(heap); heap[0].Value.Uint64() > maxMemory {
			fail("out of memory")
		}
	}
}
