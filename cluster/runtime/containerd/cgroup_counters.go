package containerd

import (
	"context"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/gitopsd/gitopsd/cluster/runtime"
)

// clockTick is the unit of cpuacct.stat. USER_HZ is 100 on all supported architectures.
const clockTick = 10 * time.Millisecond

// Counters implements [runtime.CounterReader].
func (r *Runtime) Counters(ctx context.Context, c runtime.Container) (runtime.Counters, error) {
	g, err := r.cgroupOf(ctx, c.ID)
	if err != nil {
		return runtime.Counters{}, err
	}
	parse := countersV1
	if g.unified {
		parse = countersV2
	}
	out := parse(g.read)
	if out.Memory == 0 && out.CPU == 0 {
		r.forgetCgroup(c.ID)
		return out, withKind(runtime.ErrNotFound, "container %s is not running", c.ID)
	}
	for i, d := range out.Disks {
		if target, err := os.Readlink("/sys/dev/block/" + d.Device); err == nil {
			out.Disks[i].Device = "/dev/" + path.Base(target)
		}
	}
	if !g.unified && !countsBlockIO() {
		out.Disks = []runtime.DiskCounters{g.io.sample(g.processes())}
	}
	if table, err := readWhole("/proc/" + strconv.Itoa(c.PID) + "/net/dev"); err == nil {
		out.Interfaces = parseInterfaces(string(table))
	}
	return out, nil
}

// RefusedForks returns how many processes and threads a container could not start because of its limit.
func (r *Runtime) RefusedForks(ctx context.Context, id string) (int64, error) {
	g, err := r.cgroupOf(ctx, id)
	if err != nil {
		return 0, err
	}
	return parseStat(g.read("pids", "pids.events"))["max"], nil
}

// cgroupReader returns the contents of a control file, or "" if it is missing.
type cgroupReader func(controller, file string) string

func countersV1(read cgroupReader) runtime.Counters {
	ticks, cpu := parseStat(read("cpuacct", "cpuacct.stat")), parseStat(read("cpu", "cpu.stat"))
	memory := parseStat(read("memory", "memory.stat"))
	used := number(read("memory", "memory.usage_in_bytes"))
	var disks diskTable
	for _, unit := range []string{"service_bytes", "serviced"} {
		for line := range strings.Lines(read("blkio", "blkio.throttle.io_"+unit+"_recursive")) {
			if f := strings.Fields(line); len(f) == 3 {
				disks.set(f[0], f[1]+" "+unit, f[2])
			}
		}
	}
	return runtime.Counters{
		CPU:              time.Duration(number(read("cpuacct", "cpuacct.usage"))),
		CPUUser:          time.Duration(ticks["user"]) * clockTick,
		CPUSystem:        time.Duration(ticks["system"]) * clockTick,
		CPUThrottled:     time.Duration(cpu["throttled_time"]),
		Periods:          cpu["nr_periods"],
		ThrottledPeriods: cpu["nr_throttled"],
		Memory:           used,
		WorkingSet:       max(used-memory["total_inactive_file"], 0),
		RSS:              memory["total_rss"],
		Cache:            memory["total_cache"],
		OOMKills:         parseStat(read("memory", "memory.oom_control"))["oom_kill"],
		Threads:          number(read("pids", "pids.current")),
		Disks:            disks,
	}
}

func countersV2(read cgroupReader) runtime.Counters {
	cpu, memory := parseStat(read("", "cpu.stat")), parseStat(read("", "memory.stat"))
	used := number(read("", "memory.current"))
	var disks diskTable
	for line := range strings.Lines(read("", "io.stat")) {
		device := ""
		for field := range strings.FieldsSeq(line) {
			if key, value, isPair := strings.Cut(field, "="); isPair {
				disks.set(device, key, value)
			} else { // some kernels print idle devices on the line of the next one
				device = field
			}
		}
	}
	return runtime.Counters{
		CPU:              time.Duration(cpu["usage_usec"]) * time.Microsecond,
		CPUUser:          time.Duration(cpu["user_usec"]) * time.Microsecond,
		CPUSystem:        time.Duration(cpu["system_usec"]) * time.Microsecond,
		CPUThrottled:     time.Duration(cpu["throttled_usec"]) * time.Microsecond,
		Periods:          cpu["nr_periods"],
		ThrottledPeriods: cpu["nr_throttled"],
		Memory:           used,
		WorkingSet:       max(used-memory["inactive_file"], 0),
		RSS:              memory["anon"],
		Cache:            memory["file"],
		OOMKills:         parseStat(read("", "memory.events"))["oom_kill"],
		Threads:          number(read("", "pids.current")),
		Disks:            disks,
	}
}

// parseStat parses lines of the form "name value".
func parseStat(text string) map[string]int64 {
	out := map[string]int64{}
	for line := range strings.SplitSeq(text, "\n") {
		name, value, _ := strings.Cut(line, " ")
		out[name] = number(value)
	}
	return out
}

type diskTable []runtime.DiskCounters

// set records one counter of the device MAJOR:MINOR. Devices without any I/O are omitted.
func (t *diskTable) set(device, key, text string) {
	value := number(text)
	if value == 0 {
		return
	}
	i := slices.IndexFunc(*t, func(d runtime.DiskCounters) bool { return d.Device == device })
	if i < 0 {
		major, minor, _ := strings.Cut(device, ":")
		i, *t = len(*t), append(*t, runtime.DiskCounters{Device: device, Major: number(major), Minor: number(minor)})
	}
	d := &(*t)[i]
	switch key {
	case "rbytes", "Read service_bytes":
		d.ReadBytes = value
	case "wbytes", "Write service_bytes":
		d.WriteBytes = value
	case "rios", "Read serviced":
		d.Reads = value
	case "wios", "Write serviced":
		d.Writes = value
	}
}

// maxInterfaces bounds the series that a container can cause by creating links.
const maxInterfaces = 32

// parseInterfaces parses /proc/PID/net/dev, omitting the loopback interface.
func parseInterfaces(table string) []runtime.InterfaceCounters {
	var out []runtime.InterfaceCounters
	for line := range strings.Lines(table) {
		name, rest, _ := strings.Cut(strings.TrimLeft(line, " "), ":")
		f := strings.Fields(rest)
		if name == "lo" || len(f) < 12 || len(out) == maxInterfaces || !utf8.ValidString(name) {
			continue
		}
		out = append(out, runtime.InterfaceCounters{
			Name:    name,
			RxBytes: number(f[0]), RxPackets: number(f[1]), RxErrors: number(f[2]), RxDropped: number(f[3]),
			TxBytes: number(f[8]), TxPackets: number(f[9]), TxErrors: number(f[10]), TxDropped: number(f[11]),
		})
	}
	return out
}
