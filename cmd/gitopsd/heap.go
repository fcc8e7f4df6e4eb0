package main

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"sync"
	"time"
)

// The agent is mostly at rest, and its memory is the tasks' loss: then its heap stays near what lives in it. At work that costs a fifth of all processor time, as where a
// hundred nodes join at once or many stacks roll out: so while it works, the heap may grow.
const (
	restPercent = 50
	workPercent = 400
	workMore    = 64 << 20        // bytes: a large heap grows by no more than that
	workPause   = time.Second     // the agent is at work when two collections are nearer to each other
	workFor     = 3 * time.Second // and after the last such two
)

// heap sets how much garbage the collector leaves, by how often it runs.
type heap struct {
	work time.Duration // workFor

	mu        sync.Mutex
	collected time.Time // when it ran last
	rest      *time.Timer
}

// keepHeap begins to set it, for the life of the process.
func keepHeap(work time.Duration) {
	if !strings.Contains(os.Getenv("GODEBUG"), "memprofilerate=") {
		runtime.MemProfileRate = 0 // the records of the heap profile are never freed
	}
	debug.SetGCPercent(restPercent)
	h := &heap{work: work}
	h.rest = time.AfterFunc(work, h.atRest)
	h.await()
}

// await has the next collection tell of itself: it finds an object that nothing refers to.
func (h *heap) await() { runtime.AddCleanup(new([64]byte), (*heap).collection, h) }

func (h *heap) collection() {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	if now.Sub(h.collected) < workPause {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(live)
		debug.SetGCPercent(int(min(workPercent, max(restPercent, workMore*100/max(1, live[0].Value.Uint64())))))
		h.rest.Reset(h.work)
	}
	h.collected = now
	h.await()
}

// atRest gives what the work took back to the machine. The heap is collected before it is kept small, or that alone would collect it at once a second time.
func (h *heap) atRest() {
	debug.FreeOSMemory()
	debug.SetGCPercent(restPercent)
}
