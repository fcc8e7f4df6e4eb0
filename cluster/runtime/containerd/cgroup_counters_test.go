package containerd

import (
	"os"
	"path/filepath"
	"reflect"
	"syscall"
	"testing"
	"time"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

func TestCountersFromProcesses(t *testing.T) {
	if err := os.WriteFile(filepath.Join(t.TempDir(), "file"), make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	var p processIO
	got := p.sample([]int{os.Getpid()})
	if afterExit := p.sample(nil); got.WriteBytes < usage.Oublock*512 || afterExit != got {
		t.Errorf("got %+v, then %+v; the kernel counted %d blocks", got, afterExit, usage.Oublock)
	}
}

func TestCountersOfBothCgroupVersions(t *testing.T) {
	want := runtime.Counters{
		CPU: 3 * time.Second, CPUUser: 2 * time.Second, CPUSystem: time.Second, CPUThrottled: time.Millisecond,
		Periods: 9, ThrottledPeriods: 4, Memory: 1000, WorkingSet: 700, RSS: 500, Cache: 400, OOMKills: 1, Threads: 7,
		Disks: []runtime.DiskCounters{
			{Device: "8:16", Major: 8, Minor: 16, ReadBytes: 10, WriteBytes: 20, Reads: 1, Writes: 2},
		},
	}
	reader := func(files map[string]string) cgroupReader { return func(_, file string) string { return files[file] } }
	v1 := countersV1(reader(map[string]string{
		"cpuacct.usage": "3000000000", "cpuacct.stat": "user 200\nsystem 100", "pids.current": "7",
		"cpu.stat":              "nr_periods 9\nnr_throttled 4\nthrottled_time 1000000",
		"memory.usage_in_bytes": "1000", "memory.oom_control": "oom_kill_disable 0\noom_kill 1",
		"memory.stat": "rss 1\ntotal_rss 500\ntotal_cache 400\ntotal_inactive_file 300",

		"blkio.throttle.io_service_bytes_recursive": "7:0 Read 0\n8:16 Read 10\n8:16 Write 20\n8:16 Total 30\nTotal 30",
		"blkio.throttle.io_serviced_recursive":      "8:16 Read 1\n8:16 Write 2\nTotal 3",
	}))
	v2 := countersV2(reader(map[string]string{
		"cpu.stat": "usage_usec 3000000\nuser_usec 2000000\nsystem_usec 1000000\n" +
			"nr_periods 9\nnr_throttled 4\nthrottled_usec 1000",
		"memory.current": "1000", "memory.events": "oom 2\noom_kill 1", "pids.current": "7",
		"memory.stat": "anon 500\nfile 400\ninactive_file 300",
		"io.stat":     "7:0 8:16 rbytes=10 wbytes=20 rios=1 wios=2 dbytes=0 dios=0",
	}))
	if !reflect.DeepEqual(v1, want) || !reflect.DeepEqual(v2, want) {
		t.Errorf("v1: %+v\nv2: %+v\nwant %+v", v1, v2, want)
	}
}
