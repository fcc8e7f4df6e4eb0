package containerd

import (
	"strconv"
	"strings"
	"sync"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// processIO estimates a container's disk I/O from its processes. Recent kernels leave the blkio
// counters of cgroup v1 empty unless a device is throttled.
type processIO struct {
	mu          sync.Mutex
	last, total runtime.DiskCounters
}

// countsBlockIO reports whether cgroup v1 has counted any I/O on this machine.
var countsBlockIO = sync.OnceValue(func() bool {
	return strings.Contains(openCgroup("/", false).read("blkio", "blkio.throttle.io_serviced_recursive"), ":")
})

// sample returns the bytes read and written so far, without a device. A parent inherits the counts
// of its children, but those of an exec disappear with it, so decreases are ignored.
func (p *processIO) sample(pids []int) runtime.DiskCounters {
	p.mu.Lock()
	defer p.mu.Unlock()
	var now runtime.DiskCounters
	for _, pid := range pids {
		text, _ := readWhole("/proc/" + strconv.Itoa(pid) + "/io") // the process may have exited
		stat := parseStat(string(text))
		now.ReadBytes += stat["read_bytes:"]
		now.WriteBytes += stat["write_bytes:"]
	}
	p.total.ReadBytes += max(now.ReadBytes-p.last.ReadBytes, 0)
	p.total.WriteBytes += max(now.WriteBytes-p.last.WriteBytes, 0)
	p.last = now
	return p.total
}
