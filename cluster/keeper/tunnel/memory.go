package tunnel

import (
	"runtime"
	"runtime/debug"
	"time"
)

// idleHeap is a little more than the buffers that an idle device holds, in bytes.
const idleHeap = 40 << 20

// ReleaseBuffers returns the memory of each later burst to the system. wireguard-go takes a 64 KiB buffer
// from a sync.Pool for each packet in flight, so a tight memory limit would keep the collector
// running and empty the pool. Two periodic collections drop only the buffers unused between them.
func ReleaseBuffers(interval time.Duration) {
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	if stats.HeapSys-stats.HeapReleased <= idleHeap { // a burst causes a collection, which runs the cleanup
		runtime.AddCleanup(new([64]byte), ReleaseBuffers, interval)
		return
	}
	time.AfterFunc(interval, func() {
		debug.FreeOSMemory()
		ReleaseBuffers(interval)
	})
}
