package tunnel

import (
	"runtime"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

func TestBuffersAreReleasedAfterABurst(t *testing.T) {
	read := func(name string) uint64 {
		sample := []metrics.Sample{{Name: name}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	const forced = "/gc/cycles/forced:gc-cycles"
	before := read(forced)
	ReleaseBuffers(10 * time.Millisecond)
	burst := make([]byte, 4*idleHeap)
	wait.Until(t, time.Minute, "the burst causes a release", func() bool {
		runtime.KeepAlive(append([]byte(nil), burst...))
		return read(forced) > before
	})
	wait.Until(t, time.Minute, "its memory is returned", func() bool {
		return read("/memory/classes/heap/objects:bytes")+read("/memory/classes/heap/free:bytes") < idleHeap
	})
}
