package main

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/fixtures/kit/wait"
)

// The heap may grow while there is work, and no longer.
func TestHeap(t *testing.T) {
	was := debug.SetGCPercent(restPercent)
	t.Cleanup(func() { debug.SetGCPercent(was) })
	keepHeap(100 * time.Millisecond)
	if runtime.MemProfileRate != 0 {
		t.Error("allocations are sampled for a profile that nothing reads")
	}
	percent := func() uint64 {
		s := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		metrics.Read(s)
		return s[0].Value.Uint64()
	}
	var garbage []byte
	for until := time.Now().Add(time.Minute); percent() == restPercent; {
		if garbage = make([]byte, 1<<20); time.Now().After(until) {
			t.Fatal("it is at rest, whatever the work")
		}
	}
	_ = garbage
	wait.Until(t, time.Minute, "the GC percentage of an idle process", func() bool { return percent() == restPercent })
}
